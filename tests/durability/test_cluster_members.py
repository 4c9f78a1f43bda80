"""Tests for changing a bucket's replica count under write load, on real servers."""

import threading
from typing import Self

import pytest

from tests.support.bucket_requests import bucket, request_until_ok, wait_for_replicas
from tests.support.real_cluster import ConfiguredCluster, cluster
from tests.support.wait import HANG_S, eventually

pytestmark = pytest.mark.slow

SERVERS = 5
CHANGES = (3, 5, 3, 1)
MORE_ACKED = 50


class Writer:
    """A background writer that puts keys sequentially and records the acknowledged ones."""

    def __init__(self, servers: ConfiguredCluster) -> None:
        self.acked: dict[str, int] = {}
        self._servers = servers
        self._stop_event = threading.Event()
        self._thread = threading.Thread(target=self._write, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_error: object) -> None:
        self._stop_event.set()
        self._thread.join(HANG_S)

    def wait_for_progress(self) -> None:
        """Wait until `MORE_ACKED` more puts are acknowledged."""
        enough = len(self.acked) + MORE_ACKED
        eventually(lambda: len(self.acked) >= enough, what="puts go on")

    def _write(self) -> None:
        number = 0
        while not self._stop_event.is_set():
            number += 1
            key = f"$KV.b.k{number}"
            answer = self._servers.ask("n5", key, b"%d" % number, prefix="", within=2.0) or {}
            if seq := int(answer.get("seq", 0)):
                self.acked[key] = seq


def test_scaling_replicas_under_load_loses_no_acked_write():
    with cluster("kvcore", SERVERS) as servers:
        servers.settled()
        request_until_ok(servers, "n1", "STREAM.CREATE.KV_b", bucket(1))
        with Writer(servers) as writer:
            for replicas in CHANGES:
                request_until_ok(servers, "n1", "STREAM.UPDATE.KV_b", bucket(replicas))
                wait_for_replicas(servers, "n1", replicas - 1)
                writer.wait_for_progress()
        revisions = list(writer.acked.values())
        assert revisions == sorted(set(revisions)), "each acked put has a later revision"
        for key, revision in writer.acked.items():
            found = request_until_ok(servers, "n1", "STREAM.MSG.GET.KV_b", {"last_by_subj": key})[
                "message"
            ]
            assert found["seq"] == revision, key
