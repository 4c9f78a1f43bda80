"""Every input at startup has a limit, and any input gives either settings or a clear refusal."""

import json
from random import Random

import pytest

from kvcore.limits import MAX_PEER_LINE_BYTES
from kvcore.server.config import conf, flags, input_limits
from kvcore.server.config.auth_settings import TlsSettings
from kvcore.server.config.options import SECTIONS
from kvcore.server.config.settings import SettingsError, read
from kvcore.server.handshake import Introduction
from kvcore.server.tls import TlsError, make_context
from scripts.options_table import PAGE

LONG = "a" * (input_limits.MAX_VALUE_CHARS + 1)
ODD_VALUES = [
    *("", "0", "-1", "1k", "9" * 5000, "²", "٣", "1e999", "0.0", "2m", "9223372036854775807s"),
    *("a\0b", "\udcff", "a..b", "é" * 300, "[", ":", "[::1]", "h:-1", ":" + "9" * 5000, "$A"),
    *("true", "nats://u:%ff@h:1", "nats://[@h:1", "$2a$", "[[]]", "{}", '"\\xff"', "{user: a}"),
]


@pytest.fixture
def path(tmp_path):
    return tmp_path / "server.conf"


@pytest.fixture
def load(path):
    def load(text, **environment):
        path.write_bytes(text.encode(errors="surrogateescape"))
        return read({"config": str(path)}, "nats-server", environment)

    return load


@pytest.fixture
def small_limits(monkeypatch):
    monkeypatch.setattr(conf, "MAX_TOTAL_VALUES", 1000)
    monkeypatch.setattr(conf, "MAX_TOTAL_CHARS", 100_000)
    monkeypatch.setattr(conf, "MAX_INCLUDES", 100)


def chain(first, template, count):
    return "\n".join([f"v0: {first}", *(f"v{n + 1}: {template.format(n)}" for n in range(count))])


@pytest.mark.usefixtures("small_limits")
@pytest.mark.parametrize(
    ("text", "error"),
    [
        (chain("[]", "[$v{0}, $v{0}]", 30), "1,000 values"),
        (chain("a" * 8000, "$v0", 20), "100,000 characters"),
        (chain(f"{{ {'a' * 8000}: b }}", "$v0", 20), "100,000 characters"),
        (chain("a", "[$v{0}]", 2000), "nest deeper than 32"),
        ("a: " + "[" * 5000, "nest deeper than 32"),
        ("a: $E0", "1,000 values"),
        ("a: $CYCLE", "nest deeper than 32"),
        ("a: [" + "1," * 1000 + "]", "1,000 values"),
        ("#" * 100_001, "100,000 characters"),
        ("include 0.conf", "100 includes"),
        ("max_payload: " + "9" * 5000, "64-bit integer"),
        ("listen: " + "9" * 5000, "HOST:PORT"),
        (f"{LONG}: a", "8,192 characters"),
        (f"a: {LONG}", "8,192 characters"),
        (f'a: "{LONG}"', "8,192 characters"),
        ("a: $LONG", "8,192 characters"),
        ("include 'a\0'", "null character"),
        ("server_name: " + "é" * 128, "255 bytes"),
        ("server_tags: [" + "a," * 257 + "]", "at most 256"),
        ("host: " + "é" * 64, "invalid host"),
        ("cluster { routes: ['a..b:1'] }", "expected an address"),
        ("cluster { size: 1025 }", "at most 1,024"),
        (f"authorization {{ token: $2a$17${'a' * 53} }}", "cost of at most 16"),
    ],
    ids=lambda value: ascii(value[:24]),
)
def test_refuses_input_beyond_a_limit(load, tmp_path, text, error):
    for n in range(20):
        (tmp_path / f"{n}.conf").write_text(f"include {n + 1}.conf\n" * 2 if n < 19 else "")
    doubling = {f"E{n}": f"[$E{n + 1}, $E{n + 1}]" for n in range(14)}
    with pytest.raises(SettingsError, match=error):
        load(text, **doubling, E14="a", CYCLE="$CYCLE", LONG=LONG)


def test_accepts_input_at_a_limit(load):
    routes = ",".join(f"127.0.0.1:{n + 1}" for n in range(input_limits.MAX_ROUTES))
    tags = ",".join(map(str, range(input_limits.MAX_TAGS)))
    settings = load(
        f"authorization {{ token: '{LONG[1:]}' }}, server_name: {'a' * 255}\n"
        f"server_tags: [{tags}]\n"
        f"cluster {{ routes: [{routes}], authorization {{ user: u, password: {LONG[1:]} }} }}"
    )
    assert (len(settings.cluster.routes), len(settings.tags)) == (1024, 256)
    with pytest.raises(SettingsError, match="more than 1,024 routes"):
        load(f"cluster {{ routes: [{routes}, h:1] }}")


def test_the_longest_names_fit_in_the_route_handshake():
    name = "a" * input_limits.MAX_NAME_BYTES
    introduction = Introduction(name, name, "0" * 16, "0" * 32, f"[{name}]:65535", "0" * 64)
    assert len(introduction.line()) <= MAX_PEER_LINE_BYTES


@pytest.mark.parametrize("argv", [["-n", LONG], [f"--{LONG}"], [f"-js={LONG}"], ["--routes", LONG]])
def test_refuses_a_long_flag(argv):
    with pytest.raises(flags.FlagError, match="8,192 characters"):
        flags.parse(argv)


def test_refuses_large_and_irregular_tls_files(tmp_path):
    large = tmp_path / "large.pem"
    large.write_bytes(bytes(input_limits.MAX_TLS_FILE_BYTES + 1))
    for name in (str(large), str(tmp_path)):
        with pytest.raises(TlsError, match="regular file of at most 4 MiB"):
            make_context(TlsSettings(name, name))


def test_docs_state_every_limit():
    page = PAGE.read_text(encoding="utf-8").partition("## Limits")[2].partition("## Options")[0]
    for name, limit in vars(input_limits).items():
        if name.startswith("MAX_"):
            assert f" {limit:,} " in page, name


def make_value(rng, depth):
    if depth and rng.random() < 0.6:
        items = [make_value(rng, depth - 1) for _ in range(rng.randrange(4))]
        return items if rng.random() < 0.5 else {f"k{n}": item for n, item in enumerate(items)}
    return "".join(rng.choices('a $#/\\"\n\t{}[],;:=é', k=rng.randrange(6)))


def unwrap(value):
    if isinstance(value, dict):
        return {key: unwrap(entry.value) for key, entry in value.items()}
    return [unwrap(entry.value) for entry in value] if isinstance(value, list) else value


def test_any_json_document_is_read_back_in_any_layout(path):
    rng = Random(2)
    for _ in range(200):
        document = {"root": make_value(rng, 4)}
        separators = (
            rng.choice([",", ";", "\n", " # c\n"]),
            rng.choice([":", " = ", "\n", "\n:\n"]),
        )
        text = json.dumps(document, ensure_ascii=False, separators=separators)
        path.write_text(text, encoding="utf-8")
        assert unwrap(conf.parse(path, {})) == document


def make_block(rng, section):
    lines = []
    for option in rng.sample([row for row in SECTIONS[section] if row.status == "honored"], 2):
        value = rng.choice(["$A", "$B", "'%s'", "%s"]).replace("%s", rng.choice(ODD_VALUES))
        if option.section and rng.random() < 0.9:
            value = f"{{ {make_block(rng, option.section)} }}"
        lines.append(f"{rng.choice(option.names)}: {value}")
    return rng.choice([lines[0], "\n".join(lines)])


def test_any_file_gives_settings_or_a_refusal(load):
    rng = Random(3)
    outcomes = set()
    for _ in range(500):
        text = make_block(rng, "top level")
        if rng.random() < 0.3:
            cut = rng.randrange(len(text))
            text = text[:cut] + rng.choice("{}[]\"'\\$#\n") + text[cut + rng.randrange(3) :]
        try:
            load(text, A=rng.choice(ODD_VALUES), B=rng.choice(ODD_VALUES))
            outcomes.add("accepted")
        except SettingsError:
            outcomes.add("refused")
    assert outcomes == {"accepted", "refused"}


def test_any_flag_value_gives_settings_or_a_refusal():
    actions = ("config", "consensus", "signal", "help", "version")
    values = [value for value in ODD_VALUES if "\0" not in value]  # argv can't hold one
    outcomes = set()
    for flag in (flag for flag in flags.FLAGS if flag.setting not in actions):
        for value in values:
            argv = ["--cluster", "nats://127.0.0.1:1", f"--{flag.names[0]}={value}"]
            try:
                read(flags.parse(argv), "nats-server", {})
                outcomes.add("accepted")
            except (flags.FlagError, SettingsError):
                outcomes.add("refused")
    assert outcomes == {"accepted", "refused"}
