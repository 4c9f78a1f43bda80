"""The fleet example: services watch one bucket, on kvcore and on nats-server."""

import asyncio
import json
import os
import socket
import subprocess
import sys
from contextlib import closing
from urllib.error import HTTPError
from urllib.parse import urljoin
from urllib.request import urlopen

import nats
import pytest

from kvcore.cli.kv import run_kv
from tests.support.fleet_example import CONFIG, HOME, RELEASE, FleetExample
from tests.support.require import require
from tests.support.servers import running
from tests.support.wait import eventually

pytestmark = [pytest.mark.slow, pytest.mark.nats]

INVALID = {
    "no JSON": b"{",
    "nothing": b"",
    "far too deep": b"[" * 100_000,
    "no release": b'"v7"',
    "a name in capitals": json.dumps(RELEASE | {"By": "somebody"}).encode(),
    "no number for the share": json.dumps(RELEASE | {"share": None}).encode(),
    **{
        f"no field {gone}": json.dumps({k: RELEASE[k] for k in RELEASE if k != gone}).encode()
        for gone in RELEASE
    },
    "a share of nothing": json.dumps(RELEASE | {"share": 5}).encode(),
    "a trial for nobody": json.dumps(RELEASE | {"next": CONFIG}).encode(),
    "an empty trial": json.dumps(RELEASE | {"next": {}, "share": 5}).encode(),
    "no name": json.dumps(RELEASE | {"by": 5}).encode(),
    "a setting too many": json.dumps(RELEASE | {"stable": CONFIG | {"colour": 1}}).encode(),
    "half a second": json.dumps(RELEASE | {"stable": CONFIG | {"timeout": 0.5}}).encode(),
    "tries for too long": json.dumps(RELEASE | {"stable": CONFIG | {"retries": 6}}).encode(),
}


@pytest.fixture(params=["processes", pytest.param("nats-processes", marks=pytest.mark.repeat)])
def example(request, tmp_path):
    """A new fleet for each test, because tests kill servers and change the release."""
    if request.param == "nats-processes":
        require("go")
    with closing(FleetExample(request.param, tmp_path / "log")) as example:
        yield example


def test_good_config_rolls_out_and_bad_config_rolls_back(example):
    assert example.roll_out("good", 2) == "v2: done."
    eventually(lambda: set(example.versions().values()) == {2})

    example.press("kill")
    assert example.roll_out("too-large", 3) == "v3: rolled back automatically."
    eventually(lambda: set(example.versions().values()) == {2})
    table = example.state()["table"]
    assert "v3 for 50 %" in table
    assert "v3 for 100 %" not in table

    example.press("kill")
    eventually(lambda: list(example.state()["servers"].values()).count("up") == 1)
    example.press("good")
    state = example.state()
    assert (state["leader"], state["message"][:26]) == ("", "v4 is waiting for a quorum")


def test_port_in_use_gets_one_sentence():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        command = [sys.executable, str(HOME / "fleet.py"), f"--port={port}"]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
    (sentence,) = result.stderr.splitlines()
    assert result.returncode == 1
    assert f"port {port}" in sentence
    assert "FLEET_ARGS=--port=0" in sentence


def test_rollout_command_explains_a_mistake(monkeypatch):
    mistakes = {'{"version": 3}': "must have version, timeout", json.dumps(CONFIG): "no bucket"}
    with running("kvcore") as server:
        monkeypatch.setenv("NATS_URL", f"nats://127.0.0.1:{server.port}")
        for config, expected in mistakes.items():
            command = [sys.executable, str(HOME / "rollout.py"), config]
            result = subprocess.run(command, capture_output=True, text=True, check=False)
            assert result.returncode
            assert expected in result.stderr
            assert "Traceback" not in result.stderr


def test_dashboard_rejects_requests_without_its_secret(example):
    press = b'{"do": "restart"}'
    for path, body in (("/", None), ("/state", press), (f"/{'0' * 32}/state", press)):
        with pytest.raises(HTTPError, match="403: Open the whole address") as raised:
            urlopen(urljoin(example.url, path), body)
        raised.value.close()
    assert "403 POST" not in example.log.read_text()


def test_services_reject_invalid_releases(example):
    async def put_each(values):
        connection = await nats.connect(example.servers)
        kv = await connection.jetstream().key_value("fleet")
        for what, value in values.items():
            revision = await kv.put("release", value)
            await asyncio.to_thread(eventually, lambda at=revision: refused() == {at}, what=what)
            assert example.versions() == before, what
        await connection.close()

    def refused():
        return {each["refused"] for each in example.state()["services"].values()}

    before = example.versions()
    asyncio.run(put_each(INVALID))
    assert example.roll_out("good", 2) == "v2: done."


def test_services_follow_recreated_bucket(example):
    async def recreate_bucket():
        connection = await nats.connect(example.servers)
        js = connection.jetstream()
        await js.delete_key_value("fleet")
        await js.create_key_value(bucket="fleet")
        await connection.close()

    async def put(version):
        connection = await nats.connect(example.servers)
        try:
            kv = await connection.jetstream().key_value("fleet")
            release = RELEASE | {"stable": CONFIG | {"version": version}}
            return await kv.put("release", json.dumps(release).encode())
        except nats.errors.Error:  # the new bucket has not propagated to this server yet
            return 0
        finally:
            await connection.close()

    def deploy(version):
        eventually(lambda: asyncio.run(put(version)))
        eventually(lambda: set(example.versions().values()) == {version})

    deploy(6)  # at a higher revision than the new bucket's first
    asyncio.run(recreate_bucket())
    deploy(7)


KNOWN = {"release": RELEASE, "revision": 12, "confirmed_at": 1.5}


@pytest.mark.parametrize(("kept", "version"), [(json.dumps(KNOWN), 7), ("", 1), ("{}", 1)])
def test_service_starts_from_cached_config_without_server(kept, version, tmp_path):
    (tmp_path / "a1.json").write_text(kept)
    command = [
        sys.executable,
        str(HOME / "service.py"),
        "--name=a1",
        "--place=0",
        f"--dir={tmp_path}",
    ]
    offline_env = {**os.environ, "NATS_URL": "nats://127.0.0.1:1"}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=offline_env) as service:
        assert service.stdout.readline() == f"a1 runs v{version}\n"
        service.kill()


def test_uses_existing_servers_on_request_and_hides_their_password(tmp_path, monkeypatch):
    with running("kvcore", "--user", "ann", "--pass", "Secret1") as server:
        monkeypatch.setenv("NATS_URL", f"nats://ann:Secret1@127.0.0.1:{server.port}")
        with closing(FleetExample("processes", tmp_path / "log", "--existing")) as example:
            assert run_kv(["kv", "get", "fleet", "release"]) == 0
            assert "Secret" not in example.log.read_text()
