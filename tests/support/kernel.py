"""A real IPython kernel, and a client that runs cells in it as JupyterLab does."""

import time
from dataclasses import dataclass, field
from queue import Empty

from jupyter_client.manager import KernelManager

from kvcore.portable import choose_kernel_transport
from tests.support.wait import HANG_S


@dataclass
class Reply:
    """What one cell printed, displayed and raised."""

    stdout: str = ""
    stderr: str = ""
    result: str = ""
    error: str = ""  # the class's name
    message: str = ""
    traceback: str = ""
    seconds: float = 0.0
    outputs: list[tuple[str, str]] = field(default_factory=list)


class Kernel:
    """One kernel process and a client of it."""

    def __init__(self, **environment: str) -> None:
        import os

        self.manager = KernelManager(kernel_name="python3", **choose_kernel_transport())
        self.manager.start_kernel(env={**os.environ, **environment})
        self.client = self.manager.client()
        self.client.start_channels()
        self.client.wait_for_ready(timeout=HANG_S)

    def send(self, code: str) -> str:
        """Start a cell without waiting, and return the message ID."""
        return self.client.execute(code, stop_on_error=False)

    def collect(self, message_id: str, timeout: float = HANG_S) -> Reply:
        """Wait for a started cell and return its output."""
        reply = Reply()
        start = time.monotonic()
        while True:
            try:
                message = self.client.get_iopub_msg(timeout=timeout)
            except Empty:
                self.manager.restart_kernel(now=True)  # or every later test would wait as long
                self.client.wait_for_ready(timeout=HANG_S)
                raise TimeoutError(f"the kernel timed out; output: {reply}") from None
            if message["parent_header"].get("msg_id") != message_id:
                continue
            kind, content = message["msg_type"], message["content"]
            if kind == "stream":
                setattr(reply, content["name"], getattr(reply, content["name"]) + content["text"])
            elif kind in ("execute_result", "display_data"):
                reply.result += content["data"].get("text/plain", "")
            elif kind == "error":
                reply.error, reply.message = content["ename"], content["evalue"]
                reply.traceback = "\n".join(content["traceback"])
            elif kind == "status" and content["execution_state"] == "idle":
                break
        reply.seconds = time.monotonic() - start
        self.client.get_shell_msg(timeout=timeout)
        return reply

    def run(self, code: str, timeout: float = HANG_S) -> Reply:
        """Run one cell and return its output."""
        return self.collect(self.send(code), timeout)

    def type_at_prompts(self, code: str, *lines: str) -> Reply:
        """Run a cell that prompts for input once per line."""
        message_id = self.send(code)
        for line in lines:
            self.client.get_stdin_msg(timeout=HANG_S)
            self.client.input(line)
        return self.collect(message_id)

    def stop(self) -> None:
        self.client.stop_channels()
        self.manager.shutdown_kernel(now=True)
