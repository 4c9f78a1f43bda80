"""The entry point of `kvcore`, `nats-server` and `nats`. It imports only what the command needs.

A server must start within half a second and use little memory, so it must not import typer.
`kvcore serve` and `nats-server` import only the server, `kvcore kv` and `nats` only the key-value
commands. All other commands are in `app.py`.
"""

import gc
import io
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

INTERRUPTED = 130  # the shell's exit code for SIGINT


def main(argv: Sequence[str] | None = None) -> None:
    """Run the command and exit the process with its exit code."""
    args = list(sys.argv if argv is None else argv)
    name = os.path.basename(args[0]).removesuffix(".exe")  # noqa: PTH119 - saves an import
    _open_standard_streams()
    try:
        code = run(name, args[1:])
        sys.stdout.flush()
    except KeyboardInterrupt:
        code = INTERRUPTED
    except OSError as error:
        sys.stderr.write(f"{name}: {error.strerror or error}\n")
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)  # or the flush at exit would fail again
        code = 1
    sys.exit(code)


def _open_standard_streams() -> None:
    """Use UTF-8 and LF everywhere, and the null device for streams that the shell closed."""
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(os.open(os.devnull, os.O_RDWR), "w" if number else "r"))
        if number and isinstance(stream := getattr(sys, name), io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors="backslashreplace", newline="\n")


def run(name: str, args: Sequence[str]) -> int:
    """Run the program called `name` with `args`, and return the exit code."""
    if name == "nats-server" or args[:1] == ["serve"]:
        with _suspend_gc():
            from kvcore.server.main import serve
        return serve(args if name == "nats-server" else args[1:], _get_server_program_name(name))
    if name == "nats" or args[:1] in (["nats"], ["kv"]):
        with _suspend_gc():
            from kvcore.cli.kv import run_kv
        return run_kv(args[1:] if args[:1] == ["nats"] else args)
    with _suspend_gc():
        from kvcore.cli.app import app
    return app(args)


@contextmanager
def _suspend_gc() -> Iterator[None]:
    """Suspend garbage collection during imports, and exempt their objects from later passes."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


def _get_server_program_name(name: str) -> str:
    return "nats-server" if name == "nats-server" else "kvcore"


if __name__ == "__main__":
    main()
