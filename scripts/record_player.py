"""Record the animation of a network partition that the README and the start page show.

    python scripts/record_player.py course/player.gif

Requires Debian's chromium, Playwright and Pillow.
"""

import io
import shutil
import sys
import tempfile
from pathlib import Path

from PIL import Image
from playwright.sync_api import sync_playwright

from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.players import player
from kvcore.sim.simulation import Simulation
from scripts.website.split import split

FRAME_MS = 120
PARTITION_TIME = "player.playback.recording.events.find(event => event.change?.partition).at"
ADVANCE_SCRIPT = """ms => {
    const {clock, playback} = player;
    player.picture.rate = 1;
    playback.goToTime(Math.round(clock.toVirtual(clock.toScreen(playback.at) + ms)));
    player.draw();
    return playback.at < playback.recording.end;
}"""


def main(target: str) -> None:
    with tempfile.TemporaryDirectory() as folder, Simulation(3, seed=7) as simulation:
        simulation.run(split(simulation))
        path = Path(folder) / "run.html"
        player(SimulatedCluster(simulation)).save(path)
        with sync_playwright() as playwright:
            chromium = playwright.chromium.launch(
                executable_path=shutil.which("chromium"), args=["--no-sandbox", "--disable-gpu"]
            )
            page = chromium.new_page(viewport={"width": 744, "height": 820})
            page.goto(f"file://{path}")
            page.evaluate(f"player.playback.goToTime({PARTITION_TIME} - 1)")
            element, frames = page.locator(".kv-player"), []
            while page.evaluate(ADVANCE_SCRIPT, FRAME_MS):
                frames.append(Image.open(io.BytesIO(element.screenshot())).convert("RGB"))
            chromium.close()
    size = frames[0].width, max(frame.height for frame in frames)
    # A shared palette without dithering lets unchanged pixels compress away.
    samples = frames[::10]  # later terms add colors
    sheet = Image.new("RGB", (size[0], size[1] * len(samples)))
    for number, sample in enumerate(samples):
        sheet.paste(sample, (0, number * size[1]))
    palette = sheet.quantize(200)
    cropped = (frame.crop((0, 0, *size)) for frame in frames)
    first, *rest = (frame.quantize(palette=palette, dither=Image.Dither.NONE) for frame in cropped)
    durations = [FRAME_MS] * len(rest) + [3000]
    first.save(target, save_all=True, append_images=rest, duration=durations, loop=0, optimize=True)


if __name__ == "__main__":
    main(sys.argv[1])
