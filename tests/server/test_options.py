"""Each nats-server option is honored, ignored with a warning, or rejected by name."""

import json
import re
import signal

import pytest

from kvcore.node.config import User
from kvcore.server.config.options import SECTIONS
from kvcore.server.config.settings import SettingsError, read
from kvcore.server.main import serve
from scripts.options_table import PAGE, render_page
from tests.support.raw_client import RawClient
from tests.support.servers import KIND_PARAMS, running

# The bcrypt hash of "right".
HASH = "$2a$04$W.dWe/Rp8q2qa.CiU8qWLeacz3tuFhYNwBaagMnWjTRkifX6.qx2e"


@pytest.fixture
def load(tmp_path):
    def load(text, **environment):
        path = tmp_path / "server.conf"
        path.write_text(text)
        return read({"config": str(path)}, "nats-server", environment)

    return load


def walk(section="top level", template="%s", prefix=""):
    """Yield (option, dotted path, file with %s for the value) for each name at each position."""
    for option in SECTIONS[section]:
        for name in option.names:
            yield option, prefix + name, template % f"{name}: %s"
        if option.section:
            name = option.names[0]
            block = {"accounts": "{ A { %s } }", "users": "[{ %s }]"}.get(name, "{ %s }")
            path = "accounts.A." if name == "accounts" else f"{prefix}{name}."
            if name == "users":
                block %= "user: u, password: p\n%s"
            elif name == "cluster":
                block %= "port: 6222\n%s"
            elif name == "tls":
                block %= "cert_file: c, key_file: k, ca_file: a\n%s"
            yield from walk(option.section, template % f"{name} {block}", path)


def list_positions(*statuses):
    positions = [(path, text) for option, path, text in walk() if option.status in statuses]
    assert positions
    return positions


def test_docs_show_the_current_table():
    assert PAGE.read_text(encoding="utf-8") == render_page(), "run python -m scripts.options_table"


def test_no_name_has_two_rows():
    for options in SECTIONS.values():
        names = [name for option in options for name in option.names]
        assert len(names) == len(set(names))


def test_ignored_options_warn_by_name(load):
    for path, text in list_positions("ignored"):
        (warning,) = load(text % "hunter2").warnings
        assert f": {path} is ignored: " in warning
        assert "hunter2" not in warning


def test_rejected_options_are_named_even_when_used_as_variables(load):
    for path, text in list_positions("rejected", "rejected unless off", "rejected unless empty"):
        for value in ("true", f"true\nother: ${path.rpartition('.')[2]}"):
            with pytest.raises(SettingsError, match=re.escape(f": {path} is not supported: ")):
                load(text % value)


def test_unsupported_features_may_be_switched_off(load):
    for _, text in list_positions("rejected unless off"):
        assert load(text % "false").warnings == load(text % "0").warnings == ()


def test_unsupported_features_may_be_empty(load):
    for _, text in list_positions("rejected unless empty"):
        assert load(text % "[]").warnings == load(text % "{}").warnings == ()
    for _, text in list_positions("rejected", "rejected unless off"):
        with pytest.raises(SettingsError, match="is not supported"):
            load(text % "''")


def test_every_honored_option_is_read(load):
    # No option takes a nested list, so only an option that nothing reads would accept one.
    for _, text in list_positions("honored"):
        with pytest.raises(SettingsError, match=r"server\.conf:\d+: "):
            load(text % "[[x]]")


def test_access_control_blocks_ignore_nothing():
    guarded = re.compile(r"authorization|users|permissions|tls\.|^accounts")
    ignored = {
        path.rpartition(".")[2] for path, _ in list_positions("ignored") if guarded.search(path)
    }
    assert ignored == {"allow_insecure_cipher_suites", "msg_trace", "trace_dest"}


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("operator: ./operator.jwt", "operator is not supported"),
        ("MAX_SUBS: 5", "MAX_SUBS is not supported"),
        ("jetstream { key: 0 }", "jetstream.key is not supported"),
        ("U: {user: a, pass: b, clients: [MQTT]}\nauthorization { users: [$U] }", "users.clients"),
        ("authorization { token: t, permissions { publish: a } }", "needs users"),
        ("authorization { default_permissions { publish: a } }", "needs users"),
        ("authorization { user: a, pass: b, permissions { pub: a, publish: b } }", "already set"),
        ("accounts { A { jetstream { max_streams: 1 } } }", "an account's jetstream"),
        (
            "authorization { user: a, pass: b }\naccounts { A { users: [{user: c, pass: d}] } }",
            "can't isolate accounts.A",
        ),
    ],
)
def test_unenforceable_restrictions_are_rejected(load, text, error):
    with pytest.raises(SettingsError, match=error):
        load(text)


def test_account_permissions_can_come_from_the_environment(load):
    text = "accounts { A { default_permissions { pub { deny: $D } }, users: [{user: a, pass: b}] }}"
    assert load(text, D='["a","b"]').users[0].permissions.publish.deny == ("a", "b")
    with pytest.raises(SettingsError, match="nest deeper"):
        load(text, D="[$D]")
    with pytest.raises(SettingsError, match="more than one value"):
        load(text, D='"a","b"')


def test_a_variable_may_have_the_name_of_an_option(load):
    settings = load(
        "PORT: 1, port: $PORT, authorization { PASS: b, users: [{user: a, pass: $PASS}] }"
    )
    assert (settings.port, settings.users) == (1, (User("a", "b"),))


@pytest.mark.parametrize(
    "text",
    [
        "authorization { user: a, password: $hunter2 }",
        "authorization { user: a, password: $2a$11$hunter2 }",
        "authorization { user: a, password: my hunter2 phrase }",
        "authorization { user: a, password: my,hunter2=x }",
        'authorization { user: "a\n password: "hunter2 x" }',
        "authorization { timeout:\n token=hunter2 }",
        "port:\n token=hunter2",
        "debug:\n token=hunter2",
        "jetstream { key: hunter2 }",
        "cluster { routes: [nats://a:hunter2,x@host:1] }",
        "cluster { routes: ['nats://a:hunter2'] }",
        "cluster { listen: 'a:hunter2://x@host' }",
        "tls { cert_file: c, key_file: '-----BEGIN EXAMPLE-----\nhunter2' }",
    ],
)
def test_file_errors_print_no_secret(tmp_path, capsys, text):
    path = tmp_path / "server.conf"
    path.write_text(text)
    assert serve(["-t", "-c", str(path)]) == 1
    assert "hunter2" not in capsys.readouterr().err


@pytest.mark.parametrize(
    "flags",
    [
        "--user a --pass my hunter2",
        "--user --pass hunter2",
        "-p --auth=hunter2",
        "--cluster nats://h:1 --routes nats://a:hunter2,x@h:2",
    ],
)
def test_flag_errors_print_no_secret(capsys, flags):
    assert serve(["-t", *flags.split()]) == 1
    assert "hunter2" not in capsys.readouterr().err


def test_includes_nest_relative_to_the_including_file(load, tmp_path):
    (tmp_path / "auth").mkdir()
    (tmp_path / "auth/users.conf").write_text("include 'vars.conf'\nusers: [{user: a, pass: $P}]")
    (tmp_path / "auth/vars.conf").write_text("P: b")
    assert load("authorization { include ./auth/users.conf }").users == (User("a", "b"),)


@pytest.mark.parametrize(
    ("included", "error"),
    [
        (b"\noperator: x", "more.conf:2: operator is not supported"),
        (b"\nport: [", "more.conf:2: the list opened on line 2"),
        (b"\xff", "more.conf:1: the file is not UTF-8"),
        (b"include more.conf", "more.conf:1: includes form a cycle"),
    ],
)
def test_errors_name_the_included_file(load, tmp_path, included, error):
    (tmp_path / "more.conf").write_bytes(included)
    with pytest.raises(SettingsError, match=error):
        load("include more.conf")


def log_in(server, password):
    with RawClient(server.port) as client:
        client.frame()
        connect = json.dumps({"verbose": False, "user": "a", "pass": password})
        client.send(f"CONNECT {connect}\r\nPING\r\n".encode())
        return client.frame()


@pytest.mark.slow
@pytest.mark.parametrize("kind", KIND_PARAMS)
def test_included_unquoted_hash_protects_a_real_server(kind, tmp_path):
    (tmp_path / "more.conf").write_text(f"authorization {{ user: a, pass: {HASH}, timeout: 600 }}")
    config = 'write_deadline: "10s"\ninclude ./more.conf\n'
    with running(kind, store=tmp_path / "store", config=config) as server:
        assert log_in(server, "right") == "PONG"
        assert log_in(server, HASH) == "-ERR 'Authorization Violation'"


@pytest.mark.slow
@pytest.mark.parametrize("kind", KIND_PARAMS)
@pytest.mark.parametrize(
    ("forbidden", "allowed", "code"), [("memory", "file", 10028), ("file", "memory", 10047)]
)
def test_zero_quota_forbids_a_storage_type(kind, forbidden, allowed, code):
    with (
        running(kind, config=f"jetstream {{ max_{forbidden}_store: 0 }}") as server,
        RawClient(server.port, '{"verbose": false}') as client,
    ):
        refusal = client.api("STREAM.CREATE.S", {"name": "S", "storage": forbidden})
        assert refusal["error"]["err_code"] == code
        assert "error" not in client.api("STREAM.CREATE.S", {"name": "S", "storage": allowed})


@pytest.mark.slow
def test_sighup_warns_that_old_users_stay():
    with running("kvcore", config="authorization { user: a, pass: b, timeout: 600 }") as server:
        server.process.send_signal(signal.SIGHUP)
        server.wait_for("old users.* until you restart")
        assert log_in(server, "b") == "PONG"
