"""In a browser, a loop that prints or displays sends the page no more than it can render."""

import asyncio
import builtins
from itertools import count
from types import SimpleNamespace

import pytest

from kvcore.lab.jupyterlite import output_limits
from kvcore.lab.jupyterlite.output_limits import (
    MAX_CHARACTERS,
    MAX_LINES,
    MAX_OUTPUTS,
    OutputLimiter,
)

NOTE = "Too much output"


class Stream:
    def __init__(self, name):
        self.name = name
        self.publish_stream_callback = None

    def write(self, text):
        self.publish_stream_callback(self.name, text)


class Kernel:
    """The parts of JupyterLite's shell that send messages, which are recorded in `sent`."""

    def __init__(self):
        self.sent, self.timers = [], []
        self.count_rendered = lambda: len(self.sent)
        self.stdout, self.stderr = Stream("stdout"), Stream("stderr")
        self.display_pub = SimpleNamespace(
            publish=self._record("display"), clear_output=self._record("clear")
        )
        self.displayhook = SimpleNamespace(finish_displayhook=self._record("result"))
        self.send_comm = self._record("comm")
        self.kernel = SimpleNamespace(comm_manager=SimpleNamespace(comm_msg=lambda call: call()))
        loop = SimpleNamespace(call_later=lambda _, call: self.timers.append(call))
        OutputLimiter(self, self.stdout, self.stderr, loop)

    def _record(self, kind):
        return lambda content="", **_: self.sent.append((kind, content))

    def request_ack(self):
        sent = len(self.sent)
        return lambda: self.count_rendered() >= sent

    async def run_ast_nodes(self, cell):
        cell()

    def run(self, cell):
        for stream in (self.stdout, self.stderr):
            stream.publish_stream_callback = lambda *message: self.sent.append(message)
        asyncio.run(self.run_ast_nodes(cell))

    def print_lines(self, lines):
        for number in range(lines):
            print("line", number, file=self.stdout)

    def read(self, name):
        return "".join(text for kind, text in self.sent if kind == name)


@pytest.fixture
def kernel(monkeypatch):
    """A kernel whose clock advances by 0.1 ms at each reading, and whose page keeps up."""
    monkeypatch.setattr(output_limits, "monotonic", count(step=0.0001).__next__)
    monkeypatch.setattr(output_limits, "request_signal", lambda *_: kernel.request_ack())
    kernel = Kernel()
    return kernel


def format_lines(lines):
    return "".join(f"line {number}\n" for number in range(lines))


def test_output_within_the_limit_arrives_whole_in_few_messages(kernel):
    for _ in range(2):  # the limit is per cell
        kernel.sent.clear()
        kernel.run(lambda: kernel.print_lines(MAX_LINES))
        assert (kernel.read("stdout"), kernel.read("stderr")) == (format_lines(MAX_LINES), "")
        assert len(kernel.sent) < 100


def test_alternating_streams_lose_no_text(kernel):
    streams = [kernel.stdout, kernel.stderr] * MAX_OUTPUTS * 3
    kernel.run(lambda: [print("line", n, file=stream) for n, stream in enumerate(streams)])
    assert "".join(text for _, text in kernel.sent) == format_lines(len(streams))
    assert len(kernel.sent) < MAX_OUTPUTS + 100


def test_first_lines_are_sent_at_once_and_a_timer_sends_a_later_batch(kernel):
    kernel.run(lambda: None)
    kernel.print_lines(3)  # as a background task would
    assert kernel.read("stdout") == format_lines(3)

    kernel.print_lines(100)
    (flush,) = kernel.timers
    flush()
    assert kernel.read("stdout") == format_lines(3) + format_lines(100)


FLOODS = {
    "lines": lambda kernel: kernel.print_lines(MAX_LINES * 3),
    "one write of many lines": lambda kernel: kernel.stdout.write("x\n" * MAX_CHARACTERS),
    "one long line": lambda kernel: kernel.stdout.write("x" * MAX_CHARACTERS * 3),
    "displays": lambda kernel: [kernel.display_pub.publish("x") for _ in range(MAX_OUTPUTS * 3)],
    "large displays": lambda kernel: [
        kernel.display_pub.publish({"text/plain": "x" * MAX_CHARACTERS}) for _ in range(MAX_OUTPUTS)
    ],
}


@pytest.mark.parametrize("flood", FLOODS)
def test_a_flood_is_truncated_with_a_note_and_its_end_is_shown(kernel, flood):
    def cell():
        FLOODS[flood](kernel)
        kernel.stdout.write("done")
        kernel.display_pub.publish("verdict")

    kernel.run(cell)
    assert kernel.read("stderr").count(NOTE) == 1
    assert kernel.sent[-2:] == [("stdout", "done"), ("display", "verdict")]
    assert len(kernel.sent) < MAX_OUTPUTS + 50
    assert len(kernel.read("stdout")) < MAX_CHARACTERS * 1.1
    assert kernel.read("stdout").count("\n") < MAX_LINES * 1.2
    assert len(str(kernel.sent)) < output_limits.MAX_DISPLAY_CHARACTERS * 2


@pytest.mark.parametrize("kind", ["display", "clear", "comm", "result", "input"])
def test_text_arrives_before_a_later_message(kernel, monkeypatch, kind):
    monkeypatch.setattr(builtins, "input", lambda text: kernel.sent.append(("input", text)))
    send = {
        "display": lambda: kernel.display_pub.publish("x"),
        "clear": kernel.display_pub.clear_output,
        "comm": kernel.send_comm,
        "result": kernel.displayhook.finish_displayhook,
        "input": lambda: input("?"),
    }
    kernel.run(lambda: (kernel.print_lines(100), send[kind]()))
    assert kernel.read("stdout") == format_lines(100)
    assert kernel.sent[-1][0] == kind


def test_a_widget_callback_has_its_own_limit(kernel):
    kernel.run(lambda: None)
    for _ in range(2):
        kernel.kernel.comm_manager.comm_msg(lambda: kernel.print_lines(MAX_LINES))
    assert kernel.read("stdout") == format_lines(MAX_LINES) * 2


def test_an_animation_is_slowed_down_and_keeps_every_frame(kernel):
    def animate():
        for frame in range(500):
            kernel.display_pub.clear_output(wait=True)
            kernel.display_pub.publish(frame)

    kernel.run(animate)
    assert [frame for kind, frame in kernel.sent if kind == "display"] == list(range(500))
    assert len(kernel.sent) / output_limits.monotonic() < 50  # per second


def test_an_animation_waits_for_a_slow_page(kernel):
    kernel.count_rendered = lambda: output_limits.monotonic() * 10  # messages per second
    backlogs = []

    def animate():
        for frame in range(50):
            kernel.display_pub.clear_output(wait=True)
            print(frame, file=kernel.stdout)
            backlogs.append(len(kernel.sent) - kernel.count_rendered())

    kernel.run(animate)
    assert max(backlogs) < 60


def test_an_animation_ends_although_its_notebook_is_closed(kernel):
    kernel.count_rendered = lambda: 0
    kernel.run(lambda: [kernel.display_pub.publish(frame) for frame in range(100)])
    assert len(kernel.sent) == 100
    assert output_limits.monotonic() < 2 * output_limits._ACK_TIMEOUT_SECONDS  # virtual time
