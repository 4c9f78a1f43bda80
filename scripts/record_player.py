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

FRAME_MS = 160
# The script sets the pace, so the player gets no animation frames.
START_SCRIPT = """() => {
    player.requestFrame = () => {};
    player.clicks = [0]; // as in a live run, only repetitions are fast-forwarded
    player.updateSteps();
    player.jump(player.steps.findIndex((step) => step.kind === "fault"));
    player.play();
}"""
ADVANCE_SCRIPT = "ms => (player.advance(ms), player.mode === 'playing')"


def main(target: str) -> None:
    with tempfile.TemporaryDirectory() as folder, Simulation(3, seed=7) as simulation:
        simulation.run(split(simulation))
        path = Path(folder) / "run.html"
        player(SimulatedCluster(simulation)).save(path)
        with sync_playwright() as playwright:
            chromium = playwright.chromium.launch(
                executable_path=shutil.which("chromium"), args=["--no-sandbox", "--disable-gpu"]
            )
            page = chromium.new_page(viewport={"width": 960, "height": 820})
            page.goto(f"file://{path}")
            page.evaluate(START_SCRIPT)
            element, frames = page.locator(".kv-player"), []
            while page.evaluate(ADVANCE_SCRIPT, FRAME_MS):
                frames.append(Image.open(io.BytesIO(element.screenshot())).convert("RGB"))
            chromium.close()
    size = frames[0].size
    # A shared palette without dithering lets unchanged pixels compress away.
    samples = frames[::10]  # later terms add colors
    sheet = Image.new("RGB", (size[0], size[1] * len(samples)))
    for number, sample in enumerate(samples):
        sheet.paste(sample, (0, number * size[1]))
    palette = sheet.quantize(200)
    first, *rest = (frame.quantize(palette=palette, dither=Image.Dither.NONE) for frame in frames)
    durations = [FRAME_MS] * len(rest) + [3000]
    first.save(target, save_all=True, append_images=rest, duration=durations, loop=0, optimize=True)


if __name__ == "__main__":
    main(sys.argv[1])
