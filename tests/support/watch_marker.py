"""Work around a race between nats-py and nats-server, in tests and in the notebooks that they run.

nats-server's reply to a consumer info request can overtake the messages that it counts as
delivered. nats-py then ends a watch's initial values early, and `keys` and `history` find nothing
(https://github.com/nats-io/nats.py/issues/842). kvcore must keep the order, so it gets no help.
"""

from nats.js import JetStreamContext
from nats.js.api import ConsumerInfo

_consumer_info = JetStreamContext.PushSubscription.consumer_info


def order_watch_marker() -> None:
    """Make a watch on nats-server wait for a message that is already on its way."""
    JetStreamContext.PushSubscription.consumer_info = _fetch_info_after_delivery


async def _fetch_info_after_delivery(push: JetStreamContext.PushSubscription) -> ConsumerInfo:
    info = await _consumer_info(push)
    is_watch = push._cb is not None and push._sub._jsi._ordered
    if is_watch and push._conn._server_info["go"] != "python":
        while info.delivered.consumer_seq and not push.delivered and not push._sub._closed:
            await push._conn.flush()
    return info
