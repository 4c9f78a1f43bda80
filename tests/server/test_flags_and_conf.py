"""Tests for parsing nats-server command-line flags and configuration files."""

import pytest

from kvcore.limits import GIB, KIB, MINUTE_NS, SECOND_NS
from kvcore.nats.permissions import Permissions, Responses, Rule
from kvcore.node.config import NATS_TIMERS, ClusterConfig, NkeyUser, RaftTimers, User
from kvcore.server.config import conf, flags
from kvcore.server.config.auth_settings import TlsSettings
from kvcore.server.config.cluster_settings import RouteAddress
from kvcore.server.config.settings import SettingsError, read


def settings(*argv: str, name: str = "kvcore", environment: dict[str, str] | None = None):
    return read(flags.parse(argv), name, environment or {})


# The public key of a seed that is 32 times the byte 7.
NKEY = "UDVEU3DD4KOFECV66VIHWEZOYX4ZKR3WV27L464SIIPOU2IUI3JCYSJF"
HASH = "$2b$04$ybU6Pb55ZRFuAqGEcHHTGOTwlwv43.jOvH6ohr6dAgbdDxDS3Mq4m"


@pytest.fixture
def file(tmp_path):
    def write(text: str) -> str:
        path = tmp_path / "server.conf"
        path.write_text(text)
        return str(path)

    return write


@pytest.mark.parametrize(
    "words",
    [["-p", "5222"], ["--port", "5222"], ["-port=5222"], ["--p=5222"]],
)
def test_accepts_all_go_flag_syntaxes(words):
    assert settings(*words).port == 5222


@pytest.mark.parametrize("words", [["-sd", "d"], ["-sd=d"], ["--store_dir", "d"]])
def test_store_directory_flag_forms(words):
    assert settings(*words).store_dir == "d"


def test_boolean_flag_does_not_consume_next_argument():
    parsed = settings("-js", "-p", "1")
    assert (parsed.jetstream, parsed.port) == (True, 1)
    assert settings("-js=false").jetstream is False


def test_defaults_to_loopback_jetstream_and_sync_always():
    parsed = settings()
    assert (parsed.host, parsed.jetstream, parsed.sync) == ("127.0.0.1", True, "always")
    assert parsed.store_dir == "./kvcore-data"


def test_jetstream_is_off_on_request_and_under_the_name_nats_server():
    assert settings("--no-jetstream").jetstream is False
    assert settings(name="nats-server").jetstream is False
    assert settings("-js", name="nats-server").jetstream is True


def test_dv_is_debug_and_trace():
    parsed = settings("-DV")
    assert (parsed.debug, parsed.trace) == (True, True)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["--bogus"], "unknown flag --bogus"),
        (["-p"], "flag -p needs a value"),
        (["-p", "many"], "flag -p must be a number, not 'many'"),
        (["--port", "many"], "flag --port must be a number, not 'many'"),
        (["-js=maybe"], "true or false"),
        (["-p", "1", "extra"], "argument 3 is not a flag"),
        (["--cluster"], "flag --cluster needs a value"),
        (["--sync-interval", "soon"], "must be a duration"),
    ],
)
def test_invalid_flags_give_one_line_error(words, message):
    with pytest.raises(flags.FlagError, match=message) as refused:
        flags.parse(words)
    assert "\n" not in str(refused.value)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["--sync", "sometimes"], "always, interval or never"),
        (["--sync-interval", "1s"], "--sync interval"),
        (["--user", "a"], "must be set together"),
        (["-p", "70000"], "70000"),
        (["-n", "two words"], "whitespace"),
        (["--tls"], "--tlscert and --tlskey"),
        (["--tlscert", "c.pem"], "--tlscert and --tlskey"),
    ],
)
def test_rejects_invalid_settings(words, message):
    with pytest.raises(SettingsError, match=message):
        settings(*words)


def test_http_monitoring_is_off_unless_it_has_a_port():
    assert settings().http_port == 0
    for words in (["-m", "8222"], ["--http_port=8222"]):
        assert settings(*words).http_port == 8222
    assert settings("-m", "8222").warnings == ()
    assert settings("-m", "8222", "-a", "10.0.0.1").http_host == "10.0.0.1"
    assert settings("-m", "8222", "-a", "10.0.0.1", "--http_host", "::1").http_host == "::1"
    with pytest.raises(SettingsError, match="65536 is not between"):
        settings("-m", "65536")
    with pytest.raises(flags.FlagError, match="HTTPS for monitoring is not supported"):
        settings("-ms", "8223")


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("http: 8222", "127.0.0.1", 8222),
        ("http_port: 8222", "127.0.0.1", 8222),
        ("monitor_port: 8222", "127.0.0.1", 8222),
        ('http: "[::1]:8222"', "::1", 8222),
        ("http: -1\nhttp_host: localhost", "localhost", -1),
    ],
)
def test_http_monitoring_in_a_configuration_file(tmp_path, text, host, port):
    path = tmp_path / "a.conf"
    path.write_text(text)
    parsed = settings("-c", str(path))
    assert (parsed.http_host, parsed.http_port, parsed.warnings) == (host, port, ())


def test_usage_lists_every_supported_flag():
    text = flags.usage()
    for flag in flags.FLAGS:
        if flag.help:
            assert all(name in text for name in flag.names)


def test_parses_full_configuration_file(file):
    parsed = settings(
        "-c",
        file(
            """
            # a server
            listen: 127.0.0.1:4333   // where
            server_name = "one"
            server_tags [eu, 'ssd']
            max_payload: 64KB; ping_interval: "30s", ping_max: 3
            ports_file_dir: /tmp
            password: s3cret
            authorization {
              timeout: 3
              users = [
                {user: a, password: $password}
                {user: b, password: "b # c"}
              ]
            }
            accounts { $SYS { users: [{user: sys, password: s}] } }
            jetstream {
              store_dir: /data, max_file_store: 1GB
              max_mem_store: 64k
              sync_interval: 2m
            }
            leafnodes { port: 7422 }
            websocket { port: 8080 }
            """
        ),
    )
    assert (parsed.host, parsed.port, parsed.server_name) == ("127.0.0.1", 4333, "one")
    assert parsed.tags == ("eu", "ssd")
    assert (parsed.max_payload, parsed.ping_interval, parsed.ping_max) == (
        64 * KIB,
        30 * SECOND_NS,
        3,
    )
    assert parsed.users == (User("a", "s3cret"), User("b", "b # c"), User("sys", "s"))
    assert (parsed.store_dir, parsed.max_storage, parsed.max_memory) == ("/data", GIB, 64_000)
    assert (parsed.sync, parsed.sync_interval) == ("interval", 2 * MINUTE_NS)
    assert parsed.auth_timeout == 3 * SECOND_NS
    leafnodes, websocket = parsed.warnings
    assert "server.conf:22: leafnodes is ignored" in leafnodes
    assert "server.conf:23: websocket is ignored" in websocket


def test_flag_overrides_configuration_file(file):
    assert settings("-c", file("port: 1\n"), "-p", "2").port == 2


def test_accepts_sync_interval_always(file):
    assert settings("-c", file("jetstream { sync_interval: always }")).sync == "always"


def test_jetstream_can_be_switched_in_the_file(file):
    assert settings("-c", file("jetstream: disabled")).jetstream is False
    assert settings("-c", file("jetstream: enabled"), name="nats-server").jetstream is True
    assert settings("-c", file("jetstream {}"), name="nats-server").jetstream is True


def test_a_configuration_may_be_written_as_json(file):
    text = """# made by a program
    {
      "port": 4567, "jetstream": {"store_dir": "/tmp/js", "max_file_store": 1048576},
      "authorization": {"users": [{"user": "a", "password": "b"}]}
    }
    // the end
    """
    parsed = settings("-c", file(text))
    assert (parsed.port, parsed.jetstream, parsed.store_dir) == (4567, True, "/tmp/js")
    assert parsed.users == (User("a", "b"),)


def test_a_variable_may_come_from_the_environment(file):
    parsed = settings("-c", file("port: $PORT"), environment={"PORT": "4500"})
    assert parsed.port == 4500


@pytest.mark.parametrize(
    ("text", "line", "message"),
    [
        ("port: 1\nbogus: 2\n", 2, 'unknown field "bogus": kvcore has no such setting'),
        ("authorization {\n  tokn: x\n}\n", 2, r'unknown field "tokn": did you mean "token"\?'),
        ("authorization {\n token: x\n", 3, "block opened on line 1 is never closed"),
        ("server_tags: [a,\n", 2, "list opened on line 1 is never closed"),
        ('port: "abc"\n', 1, "expected a number"),
        ("debug: maybe\n", 1, "expected true or false"),
        ("server_name: [a, b]\n", 1, "expected a single value, not a list"),
        ("token { a: b }\n", 1, "unknown field"),
        ("host { a: b }\n", 1, "expected a single value, not a block"),
        ("port: $NOWHERE\n", 1, "undefined variable"),
        ("include other.conf\n", 1, "can't include .*other.conf: No such file"),
        ("tls {\n cert_file: x, verify_and_map: true }\n", 2, "verify_and_map is not supported"),
        ("tls { insecure: true }\n", 1, "tls.insecure is not supported"),
        ("tls { handshake_first: auto }\n", 1, "true or false"),
        ("tls { min_version: 1.1 }\n", 1, "1.2 or 1.3"),
        ("cluster {\n nmae: x }\n", 2, r'unknown field "nmae": did you mean "name"\?'),
        ("cluster {\n routes: [x] }\n", 2, "routes: expected an address such as nats://"),
        ("cluster {\n listen: here }\n", 2, "listen: expected an address such as"),
        ("cluster { authorization { token: x } }\n", 1, "token is not supported"),
        ("cluster { authorization { user: x } }\n", 1, "must be set together"),
        ("cluster { authorization { users: [] } }\n", 1, "users is not supported"),
        ("cluster { permissions { import: x } }\n", 1, "cluster.permissions is not supported"),
        ("accounts { A { users: [] }\n B { users: [] } }\n", 2, "only one non-system account"),
        ("\naccounts { A { jetstream: disabled } }\n", 2, "jetstream must be enabled"),
        (
            "authorization { users: [{user: a, password: b, permissions: {publsh: a}}] }",
            1,
            "publsh",
        ),
        ("authorization { default_permissions { publish { alow: a } } }", 1, "alow"),
        ("authorization { default_permissions { publish: [a..b] } }", 1, "a..b"),
        ("authorization { default_permissions { publish: 'a q' } }", 1, "a q"),
        ("authorization { default_permissions { subscribe: 'a q r' } }", 1, "a q r"),
        ("authorization { default_permissions { publish: [] } }", 1, "an empty list is ambiguous"),
        ("authorization { default_permissions { allow_responses: {mx: 1} } }", 1, "mx"),
        ("authorization { users: [\n{user: a, password: b}\n{user: a, password: c}] }", 3, "twice"),
        ("authorization { users: [{nkey: UABC}] }", 1, "invalid public user nkey"),
        (f"authorization {{ users: [{{nkey: {NKEY}, user: a}}] }}", 1, "can't also have a name"),
        (f"authorization {{ users: [{{nkey: {NKEY[:-1]}A}}] }}", 1, "invalid public user nkey"),
        ("authorization { password: a }\n", 1, "must be set together"),
        ("authorization { user: a, password: '$2a$10$x' }", 1, "bcrypt"),
        ("server_name: 'never ends\n", 1, "unterminated"),
        ("ping_interval: 2x\n", 1, "expected a duration"),
        ("a { " * 60 + "}" * 60, 1, "deeper"),
        ("listen: here\n", 1, "HOST:PORT"),
        ('{"port": 1}\n"debug": true', 2, "after the top-level closing brace"),
        ('{\n"port": 1\n', 3, "block opened on line 1 is never closed"),
    ],
)
def test_configuration_error_includes_line_number(file, text, line, message):
    path = file(text)
    with pytest.raises(SettingsError, match=message) as refused:
        settings("-c", path)
    assert f"{path}:{line}: " in str(refused.value)


def test_users_have_permissions_of_their_own_or_the_default_ones(file):
    parsed = settings(
        "-c",
        file(
            f"""
            no_auth_user: guest
            authorization {{
              default_permissions {{ subscribe: "_INBOX.>" }}
              users = [
                {{user: guest, password: ""}}
                {{username: ann, pass: "{HASH}", permissions {{
                    pub {{ allow: [a, "b.>"], deny: b.c }}
                    sub: ["jobs workers"]
                    allow_responses {{ max: 3, expires: "1m" }} }} }}
                {{nkey: {NKEY}, permissions {{ allow_responses: true }} }}
              ]
            }}
            accounts {{ $SYS {{ users: [{{user: sys, password: s}}] }} }}
            """
        ),
    )
    guest, ann, system = parsed.users
    assert guest.permissions == Permissions(subscribe=Rule(("_INBOX.>",)))
    assert ann.permissions == Permissions(
        Rule(("a", "b.>"), ("b.c",)), Rule(("jobs workers",)), Responses(3, MINUTE_NS)
    )
    assert system.permissions is None
    assert parsed.nkeys == (NkeyUser(NKEY, Permissions(Rule(()), Rule(), Responses())),)
    assert parsed.no_auth_user == "guest"


def test_no_auth_user_must_be_configured_user(file):
    with pytest.raises(SettingsError, match="eve is not a configured user"):
        settings("-c", file("no_auth_user: eve, authorization { user: a, password: b }"))


def test_tls_flags_override_configuration_file(file):
    path = file(
        "tls { cert_file: c, key_file: k, ca_file: a, verify: true, timeout: 5, first: true }"
    )
    assert settings("-c", path).tls == TlsSettings(
        "c", "k", "a", verify=True, handshake_first=True, timeout=5 * SECOND_NS
    )
    assert settings("-c", path, "--tlscert", "d").tls.cert_file == "d"
    assert settings("-c", path, "--tls=false").tls is None
    words = ["--tlscert=c", "--tlskey=k", "--tlscacert=a", "--tlsverify"]
    assert settings(*words).tls == TlsSettings("c", "k", "a", verify=True)


def test_reports_missing_configuration_file():
    with pytest.raises(SettingsError, match=r"nowhere\.conf: No such file"):
        settings("-c", "nowhere.conf")


def test_secrets_are_never_in_a_settings_repr(file):
    path = file("authorization { token: hush, user: u, password: hush }")
    assert "hush" not in repr(settings("-c", path))


@pytest.mark.parametrize(
    ("word", "count"),
    [("1k", 1000), ("1kb", 1024), ("2MiB", 2 << 20), ("3G", 3 * 10**9), ("x", None)],
)
def test_size_suffixes_match_nats_server(word, count):
    assert conf.parse_size(word) == count


# The cluster.

JOINED = ("-n", "n1", "--cluster_name", "c", "--cluster", "nats://127.0.0.1:6222")
THREE = "nats://127.0.0.1:6222,nats://127.0.0.1:6223,nats://localhost:6224"


def test_parses_cluster_flags():
    parsed = settings(*JOINED, "--routes", THREE).cluster
    assert (parsed.name, parsed.host, parsed.port) == ("c", "127.0.0.1", 6222)
    assert [route.port for route in parsed.routes] == [6222, 6223, 6224]
    assert parsed.to_config() == ClusterConfig(
        "c", 0, routes=tuple(THREE.replace("nats://", "").split(","))
    )
    assert settings().cluster is None


def test_duplicate_routes_count_once_and_size_is_passed_on():
    assert len(settings(*JOINED, "--routes", f"{THREE},{THREE}").cluster.to_config().routes) == 3
    assert settings(*JOINED, "--routes", THREE, "--cluster_size", "5").cluster.to_config().size == 5


@pytest.mark.parametrize(("name", "timers"), [("kvcore", RaftTimers()), ("nats", NATS_TIMERS)])
def test_timers_flag_selects_raft_timers(name, timers):
    parsed = settings(*JOINED, "--routes", THREE, "--timers", name).cluster
    assert parsed.to_config().timers == timers


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["--routes", THREE], "need a peer address: add --cluster"),
        (["--timers", "nats"], "need a peer address: add --cluster"),
        ([*JOINED[2:], "--routes", THREE], "a server name: -n or --server_name"),
        ([*JOINED[:2], *JOINED[4:], "--routes", THREE], "a name: --cluster_name"),
        ([*JOINED], "requires configured routes: --routes, or --cluster_size 1"),
        ([*JOINED, "--routes", "x"], "--routes: expected an address such as nats://"),
        ([*JOINED, "--routes", "nats://u:p@x"], "expected an address.*port is missing"),
        ([*JOINED, "--routes", "nats://u@x:1"], "user and password must be set together"),
        ([*JOINED, "--routes", "nats://x:1/path"], "expected an address such as"),
        ([*JOINED, "--routes", "nats://x:99999"], "expected an address such as"),
        ([*JOINED, "--routes", THREE, "--timers", "slow"], "kvcore or nats, not 'slow'"),
        ([*JOINED, "--routes", THREE, "--cluster_size", "-1"], "1 or more"),
        ([*JOINED, "--routes", THREE, "--cluster_name", "a b"], "must not contain whitespace"),
        ([*JOINED, "--routes", THREE, "--cluster", "nats://u:$2a$10$x@h:1"], "can't be a hash"),
        ([*JOINED, "--routes", THREE, "--cluster_secret_file", "/nowhere"], "/nowhere: No such"),
        ([*JOINED, "--routes", THREE, "--cluster_advertise", ":"], "--cluster_advertise: expected"),
    ],
)
def test_invalid_cluster_settings_error_suggests_remedy(words, message):
    with pytest.raises(SettingsError, match=message) as refused:
        settings(*words)
    assert "\n" not in str(refused.value)
    assert "u:p" not in str(refused.value)


def test_without_jetstream_a_cluster_needs_no_names_and_no_routes():
    parsed = settings("--no-jetstream", "--cluster", "nats://127.0.0.1:-1").cluster
    assert (parsed.port, parsed.name, parsed.to_config().size) == (-1, "kvcore", 0)


@pytest.mark.parametrize(
    ("content", "mode", "message"),
    [
        ("short", 0o600, "must have 16 to 4096 bytes: openssl rand -hex 32 >"),
        ("x" * 5000, 0o600, "must have 16 to 4096 bytes"),
        ("0123456789abcdef", 0o644, "other users can access the secret file .*: chmod 600"),
        ("0123456789abcdef\n", 0o600, ""),
    ],
)
def test_validates_secret_file_length_and_permissions(tmp_path, content, mode, message):
    path = tmp_path / "secret"
    path.write_text(content)
    path.chmod(mode)
    words = (*JOINED, "--routes", THREE, "--cluster_secret_file", str(path))
    if message:
        with pytest.raises(SettingsError, match=message):
            settings(*words)
    else:
        assert settings(*words).cluster.secret == b"0123456789abcdef"
        assert "0123456789abcdef" not in repr(settings(*words))


CLUSTER_CONF = """
server_name: n1
cluster {
  name: c, listen: "127.0.0.1:7222", no_advertise: true
  routes: [ nats://a:b@127.0.0.1:7223, "nats-route://127.0.0.1:7224" ]
  authorization { user: ann, password: long-and-secret, timeout: 0.5 }
  tls { cert_file: c.pem, key_file: k.pem, ca_file: a.pem, timeout: 1 }
}
"""


def test_cluster_flags_override_configuration_file(tmp_path):
    path = tmp_path / "a.conf"
    path.write_text(CLUSTER_CONF)
    all_settings = settings("-c", str(path))
    parsed = all_settings.cluster
    assert (parsed.name, parsed.port, parsed.user, parsed.timeout) == (
        "c",
        7222,
        "ann",
        SECOND_NS // 2,
    )
    assert parsed.routes == (
        RouteAddress("127.0.0.1", 7223, "a", "b"),
        RouteAddress("127.0.0.1", 7224),
    )
    assert parsed.tls.verify is True
    assert parsed.to_config().routes == ("127.0.0.1:7223", "127.0.0.1:7224")
    assert parsed.derive_key() == b"user\nann\nlong-and-secret"
    assert parsed.derive_key(parsed.routes[0]) == b"user\na\nb"
    assert "long-and-secret" not in repr(all_settings)
    assert "cluster.no_advertise is ignored" in all_settings.warnings[0]
    flagged = settings("-c", str(path), "--cluster_name", "d", "--cluster", "nats://u:p@h:1")
    assert (flagged.cluster.name, flagged.cluster.host, flagged.cluster.user) == ("d", "h", "u")
    assert len(flagged.cluster.routes) == 2


def test_rejects_conflicting_or_incomplete_cluster_credentials(tmp_path):
    path = tmp_path / "a.conf"
    secret = "authorization { user: u, password: p }, secret_file: x"
    path.write_text(f"server_name: n1, cluster {{ name: c, size: 1, {secret} }}")
    with pytest.raises(SettingsError, match="not both"):
        settings("-c", str(path))
    path.write_text("server_name: n1, cluster { name: c, size: 1, tls { cert_file: x } }")
    with pytest.raises(SettingsError, match="cert_file, key_file and ca_file"):
        settings("-c", str(path))


def test_parses_client_advertise(tmp_path):
    assert settings("--client_advertise", "example.com:4222").advertise == "example.com:4222"
    path = tmp_path / "a.conf"
    path.write_text('client_advertise: "example.com:1"')
    assert settings("-c", str(path)).advertise == "example.com:1"


def test_clustered_max_payload_must_fit_peer_frame(tmp_path):
    path = tmp_path / "a.conf"
    path.write_text("max_payload: 8MB")
    assert settings("-c", str(path)).max_payload == 8192 * KIB
    with pytest.raises(SettingsError, match="at most 7340032 bytes in a cluster"):
        settings("-c", str(path), *JOINED, "--routes", THREE)


def test_max_control_line_must_fit_storage_record(tmp_path):
    path = tmp_path / "a.conf"
    path.write_text("max_control_line: 65535")
    assert settings("-c", str(path)).max_control_line == 65535
    path.write_text("max_control_line: 64KB")
    with pytest.raises(SettingsError, match="max_control_line must be at most 65535 bytes"):
        settings("-c", str(path))


@pytest.mark.parametrize("flags", [("--user", "a", "--pass", "b"), ("--auth", "t")])
def test_command_line_credentials_disable_anonymous_access(file, flags):
    path = file("accounts { $SYS { users: [{user: sys, password: s}] } }")
    assert settings("-c", path).allows_anonymous
    assert not settings("-c", path, *flags).allows_anonymous
