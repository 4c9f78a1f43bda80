"""A mirror or source of an interest or work-queue stream would miss messages, and is refused."""

import json

import pytest

from kvcore.jetstream.commands import CreateStream
from tests.support.cluster_harness import ClusterHarness
from tests.support.node_harness import NodeHarness

COPIES = [{"mirror": {"name": "O"}}, {"sources": [{"name": "other"}, {"name": "O"}]}]
REFUSAL = "stream C can not mirror or source O with {} retention, because it would miss messages"


def request(server, verb, name, **config):
    """Return the description of the request's error, or "" if it succeeded."""
    response = server.request(f"$JS.API.STREAM.{verb}.{name}", {"name": name, **config})
    return response.get("error", {}).get("description", "")


@pytest.mark.parametrize("retention", ["interest", "workqueue"])
@pytest.mark.parametrize("copy", COPIES)
@pytest.mark.parametrize("order", ["OC", "CO"])
def test_whichever_is_created_last_is_refused(server, order, copy, retention):
    configs = {"O": {"retention": retention}, "C": copy}
    first, last = (request(server, "CREATE", name, **configs[name]) for name in order)
    assert (first, REFUSAL.format(retention) in last) == ("", True)
    assert list(server.node.meta.machine.streams) == [order[0]]


@pytest.mark.parametrize("copy", COPIES)
def test_origin_is_not_edited_to_interest_until_its_copy_is_gone(server, copy):
    assert request(server, "CREATE", "O") == request(server, "CREATE", "C", **copy) == ""
    assert REFUSAL.format("interest") in request(server, "UPDATE", "O", retention="interest")
    assert server.request("$JS.API.STREAM.DELETE.C")["success"]
    assert request(server, "UPDATE", "O", retention="interest") == ""


def test_edit_does_not_add_such_a_source(server):
    assert request(server, "CREATE", "O", retention="interest") == ""
    assert request(server, "CREATE", "C") == ""
    assert REFUSAL.format("interest") in request(server, "UPDATE", "C", **COPIES[1])


def test_copy_may_have_any_retention(server):
    assert request(server, "CREATE", "O") == ""
    assert request(server, "CREATE", "C", retention="workqueue", **COPIES[1]) == ""


def test_pair_from_an_earlier_release_opens_and_can_be_edited(server):
    configs = {"O": {"retention": "interest"}, "C": COPIES[1]}
    for name, config in configs.items():
        body = json.dumps({"name": name, **config}).encode()
        server.node.meta.propose(CreateStream(body, "", server.now), None)
    server.iterate()  # the entries are in the log, so the restart applies them

    restarted = NodeHarness(server.stores)
    restarted.sync()
    restarted.client()
    for name, config in configs.items():
        assert request(restarted, "CREATE", name, **config) == ""
        assert request(restarted, "UPDATE", name, description="edited", **config) == ""
    assert request(restarted, "UPDATE", "O", retention="limits") == ""


@pytest.mark.parametrize("order", ["OC", "CO"])
def test_concurrent_creations_in_a_cluster_do_not_both_succeed(order):
    servers, configs = ClusterHarness(3), {"O": {"retention": "interest"}, "C": COPIES[0]}
    lines = b""
    for name in order:
        body = json.dumps({"name": name, **configs[name]}).encode()
        lines += b"PUB $JS.API.STREAM.CREATE.%b %d\r\n%b\r\n" % (name.encode(), len(body), body)
    servers.send_raw(servers.client(servers.meta_leader()), lines)
    servers.wait(1)
    assert list(servers.nodes["a"].meta.machine.streams) == [order[0]]


def test_the_stated_number_of_sources_is_accepted(server):
    sources = [{"name": f"S{number}"} for number in range(257)]
    assert "maximum allowed is 256" in request(server, "CREATE", "C", sources=sources)
    assert request(server, "CREATE", "C", sources=sources[:256]) == ""
