"""Other local users can't listen to a kernel of `kvcore lab`."""

import pytest
import zmq
from zmq.utils.monitor import recv_monitor_message

from kvcore.lessons import START_PAGE
from tests.support.wait import HANG_S

pytestmark = pytest.mark.browser


def test_kernel_refuses_a_subscriber_without_its_key(lab):
    lab.open(START_PAGE)
    port = int(lab.run("print(get_ipython().kernel.parent.iopub_port)"))
    events = zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_DISCONNECTED
    with (
        zmq.Context() as context,
        context.socket(zmq.SUB) as subscriber,
        subscriber.get_monitor_socket(events) as monitor,
    ):
        subscriber.connect(f"tcp://127.0.0.1:{port}")
        assert monitor.poll(HANG_S * 1000)
        event = recv_monitor_message(monitor)["event"]
        subscriber.disable_monitor()
    assert event == zmq.EVENT_DISCONNECTED
