"""Configuration files and flags mean what they mean to nats-server."""

from random import Random
from urllib.parse import quote

import pytest

from kvcore.limits import GIB, MIB, SECOND_NS
from kvcore.node.config import User
from kvcore.server.config import flags
from kvcore.server.config.cluster_settings import RouteAddress, resolve_advertise
from kvcore.server.config.node_config import build_node_config
from kvcore.server.config.settings import SettingsError, read

SYSTEM = "accounts { $SYS { users: [{user: sys, password: s}] } }\n"
GUEST = "authorization { users: [{user: guest}, {user: ann, password: word}] }\n"
MAPPED = "websocket { port: 8080, tls { Verify_And_Map: true } }\n"


@pytest.fixture
def load(tmp_path):
    def load(text, *argv, name="nats-server", **environment):
        path = tmp_path / "server.conf"
        path.write_bytes(text.encode())
        return read(flags.parse(["-c", str(path), *argv]), name, environment)

    return load


@pytest.mark.parametrize(
    ("text", "plain"),
    [
        ("\ufeffport: 1", "port: 1"),
        ("jetstream\n{\n max_mem\r\n 64MB\n}", "jetstream { max_mem: 64MB }"),
        ("server_tags\n\n[a]\nport\n= 1", "server_tags: a, port: 1"),
        ("jetstream # why\n{}", "jetstream: true"),
        ("jetstream {\n}\n}\n", "jetstream: true"),
        ("authorization { token: #a//b\n}", "authorization { token: '#a//b' }"),
        ("authorization { token: # why\n a }", "authorization { token: a }"),
        (r'server_name: "\x41\xc3\xa9"', "server_name: Aé"),
        ("JetStream: ENABLED", "jetstream: true"),
        ("jetstream { sync: Always }", "jetstream {}"),
        ("server_tags: [EU, ' eu', '', SSD]", "server_tags: [eu, ssd]"),
        ("accounts { A { jetstream: Enabled } }", ""),
        ("accounts { A { jetstream: TRUE } }", ""),
        ("accounts { A { jetstream {} } }", ""),
        ("accounts { A { jetstream { max_mem: -1, max_streams: -1 } } }", ""),
        ("accounts: [A, SYS], system_account: SYS", ""),
        ("port: 0, max_payload: 0, max_control_line: 0, ping_max: 0, ping_interval: '0s'", ""),
        ("lame_duck_grace_period: '0s', authorization { timeout: 0 }", ""),
        ("jetstream { sync_interval: '0s', max_file: -2, max_mem: -1GB }", "jetstream {}"),
        ("max_subs: -1, mappings {}, gateway {}", ""),
        ("authorization { user: '', password: '', token: '' }", ""),
        ("cluster { listen: ':7222' }", "cluster { port: 7222 }"),
        ("cluster { routes: [' tcp://H:1/ '] }", "cluster { port: 6222, routes: [nats://h:1] }"),
    ],
)
def test_equivalent_forms_give_the_same_settings(load, text, plain):
    assert load(text) == load(plain)


@pytest.mark.parametrize(
    ("size", "count"),
    [
        ('"2G"', 2 * GIB),
        ("'200M'", 200 * MIB),
        ("$QUOTED", GIB),
        ("$FROM_FILE", 1024 * GIB),
        ("2G", 2 * 10**9),
        ("$PLAIN", 10**9),
        ("10Gi", 10 * GIB),
        ('"2GB"', 2 * GIB),
        ("1P", 10**15),
        ("1EiB", 2**60),
    ],
)
def test_only_a_quoted_storage_size_makes_a_bare_unit_binary(load, size, count):
    variable = "FROM_FILE: '1T'" if size == "$FROM_FILE" else ""
    text = f"{variable}\njetstream {{ max_mem: {size}, max_file: {size} }}"
    settings = load(text, QUOTED='"1G"', PLAIN="1G")
    assert settings.max_memory == settings.max_storage == count


def test_environment_values_are_trimmed_and_may_refer_to_each_other(load):
    text = "authorization { token: $A }"
    assert load(text, A="$B", B=" word\n").token == "word"
    assert load(text, A="$literal").token == "$literal"
    with pytest.raises(SettingsError, match="only whitespace"):
        load(text, A="\n")


@pytest.mark.parametrize(
    "text",
    [
        "authorization { token: $A }",
        "authorization { user: ann, password: $A }",
        "authorization { user: $A, password: $A }",
        "SECRET: $A, authorization { users: [{ user: ann, pass: $SECRET }] }",
        "accounts { APP { users: [{ user: ann, password: $A }] } }",
    ],
)
def test_empty_environment_variable_does_not_turn_a_secret_off(load, text):
    with pytest.raises(SettingsError, match="password or token is empty"):
        load(text, A="")
    settings = load(text, A='""')
    assert not any([settings.token, *(user.password for user in settings.users)])


def test_tls_extends_the_default_time_to_authenticate(load):
    tls = "tls { cert_file: c, key_file: k, ca_file: a, timeout: %d }"
    assert load(tls % 0).tls.timeout == 2 * SECOND_NS
    assert load(tls % 5).auth_timeout == 6 * SECOND_NS
    assert load(f"cluster {{ port: 1, {tls % 5} }}").cluster.timeout == 6 * SECOND_NS


@pytest.mark.parametrize("count", [0, -1])
def test_max_connections_below_one_is_not_unlimited(load, count):
    settings = load(f"max_connections: {count}")
    assert settings.max_connections == -1
    assert "every client is refused" in settings.warnings[0]


def test_percent_encoded_credentials_are_decoded_in_every_url(load):
    rng = Random(1)
    for _ in range(30):
        user, password = ("".join(rng.choices("a4%1+&/=@:#?[], é", k=8)) for _ in range(2))
        url = f"nats://{quote(user, safe='')}:{quote(password, safe='')}@127.0.0.1:7222"
        login = f"port: 1, authorization {{ user: '{user}', password: '{password}' }}"
        for settings in (
            load(f"cluster {{ {login}, routes: ['{url}'] }}"),
            load(f"cluster {{ {login}, routes: [$URL] }}", URL=url),
            load(f"cluster {{ {login} }}", "--routes", f"{url},"),
            load("", "--cluster", url, "--routes", url),
        ):
            (route,) = settings.cluster.routes
            assert route == RouteAddress("127.0.0.1", 7222, user, password)
            assert settings.cluster.derive_key(route) == settings.cluster.derive_key()


def test_plus_and_a_percent_sign_without_two_hex_digits_are_literal(load):
    assert load("", "--cluster", "nats://u:a+b%zz@h:1").cluster.password == "a+b%zz"


@pytest.mark.parametrize("password", ["12#x", "12?x", "12/x"])
def test_part_of_a_password_is_never_taken_for_a_port(load, password):
    with pytest.raises(SettingsError, match="percent-encoded") as refused:
        load("cluster {}", "--routes", f"nats://u:{password}@h:1")
    assert password not in str(refused.value)


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("host", "host:5000"),
        ("host:0", "host:5000"),
        ("host:-1", "host:5000"),
        ("[::1]", "[::1]:5000"),
        ("nats://user:secret@host:7", "host:7"),
    ],
)
def test_advertises_the_bound_port_by_default_and_never_a_login(load, text, address):
    settings = load(f"client_advertise: '{text}', cluster {{ port: -1, advertise: '{text}' }}")
    assert build_node_config(settings, 5000).advertise == address
    assert resolve_advertise(settings.cluster.advertise, 5000) == address


def test_a_cluster_without_a_port_or_routes_opens_no_port(load):
    for settings in (load("jetstream {}, cluster { name: c }"), load("", "--cluster_name", "c")):
        assert settings.cluster is None
        assert "runs alone" in settings.warnings[0]
    assert load("cluster { name: c }", "--cluster", "nats://:7222").cluster.port == 7222
    assert load("cluster { port: 1 }", "--cluster", "").cluster is None


def test_ignored_flags_warn_by_name(load):
    settings = load("", "--no_advertise", "--connect_retries", "30", "-DVV")
    assert [warning.split()[0] for warning in settings.warnings] == [
        "--no_advertise",
        "--connect_retries",
    ]
    assert settings.trace


def test_a_user_without_a_password_warns_unless_it_is_the_default_user(load):
    assert load(GUEST).users == (User("guest", ""), User("ann", "word"))
    assert load("authorization { user: guest }").users == (User("guest", ""),)
    assert "guest has no password" in load(GUEST).warnings[0]
    assert load(f"{GUEST} no_auth_user: guest").warnings == ()
    assert load(f"{GUEST}{MAPPED} no_auth_user: guest").no_auth_user == "guest"


@pytest.mark.parametrize(
    ("text", "argv", "error"),
    [
        (GUEST + MAPPED, [], "give every user a password"),
        ("authorization { users: [{user: '', password: ''}] }", [], "needs a name"),
        ("authorization { user: a, token: t }", [], "other logins"),
        ("authorization { user: a }", ["--auth", "t"], "other logins"),
        (f"{SYSTEM} authorization {{ user: a }}", [], "other logins"),
        (f"authorization {{ token: '$2x$04${'a' * 53}' }}", [], "bcrypt"),
        ("", ["--auth", f"$2x$04${'a' * 53}"], "bcrypt"),
    ],
)
def test_rejects_logins_that_nats_server_would_not_admit(load, text, argv, error):
    with pytest.raises(SettingsError, match=error):
        load(text, *argv)


def test_anonymous_clients_need_a_file_with_only_the_system_account(load):
    assert load(SYSTEM).allows_anonymous
    assert not load(f"{SYSTEM} authorization {{ timeout: 2 }}").allows_anonymous
    assert not load(SYSTEM.replace("$SYS", "APP {}, $SYS")).allows_anonymous


@pytest.mark.parametrize(
    ("argv", "flag"),
    [
        (["--user", "", "--pass", ""], "--user"),
        (["--user", "a", "--pass", ""], "--pass"),
        (["--auth", ""], "--auth"),
    ],
)
def test_empty_login_flag_is_refused(load, argv, flag):
    with pytest.raises(SettingsError, match=f"{flag} is empty"):
        load("authorization { token: secret }", *argv)


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("cluster { port: 6222 }", "--server_name; or run without JetStream: --no-jetstream"),
        ("server_name: a, cluster { port: 6222 }", "--cluster_name; or .* --no-jetstream"),
        ("server_name: a, cluster { port: 6222, name: c }", "--routes.* --no-jetstream"),
        ("port: 1\n\ufeffdebug: true", r'unknown field "\\ufeffdebug"'),
        ("jetstream\nport: 1", ":1: a value is missing"),
        ("jetstream\n\n", ":1: a value is missing"),
        ("max_payload: -1", "set a size, or 0 for the default"),
        ("max_subs: 5", "remove it to run without it"),
    ],
)
def test_a_refusal_names_the_cause_and_the_way_out(load, text, error):
    with pytest.raises(SettingsError, match=error):
        load(text, name="kvcore")
