"""Let the page signal a busy kernel.

A busy worker receives no messages, and shared memory needs headers that static hosts don't send.
But it can fetch a blob's URL synchronously, which fails once the page has revoked it. The page's
side is the site's `stopping.js`.
"""

from collections.abc import Callable
from importlib import import_module


def request_signal(publish: Callable[..., object], name: str) -> Callable[[], bool]:
    """Ask the page for the named signal, and return a function that tells whether it has come."""
    js = import_module("js")
    url = js.URL.createObjectURL(js.Blob.new())
    # No output has this ID, so the update shows nothing.
    publish({"text/plain": url}, metadata={}, transient={"display_id": name}, update=True)

    def is_revoked() -> bool:
        request = js.XMLHttpRequest.new()
        request.open("GET", url, False)  # noqa: FBT003 - JavaScript has no keywords
        try:
            request.send()
        except import_module("pyodide.ffi").JsException:
            return True
        return False

    return is_revoked
