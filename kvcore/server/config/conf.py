"""Parse nats-server's configuration syntax.

Every value becomes a `ConfigEntry`, which records its file and line for error messages.

    key: value      key = value      key value        # equivalent forms
    block { key: value, key: value }                  // both comment styles work
    list: [a, "b c", 'd']                             sizes: 64KB, 1GiB; true/yes/on
    name = secret; password: $name                    a variable, resolved in the enclosing
                                                      blocks and then in the environment

An unquoted value ends at whitespace or one of `, ; ] }`. It may contain `#` or `//`, so URLs need
no quotes. Values stay strings, because only the option determines whether `2m` is two minutes, two
million or a password. The whole file may be enclosed in braces, so JSON is accepted too.

`include path` merges another file into the current block. The path is relative to the including
file. Dates and block strings in parentheses are not supported.

An `OptionReader` converts one entry into one setting. Errors give the file and line but never quote
a value, because a typo can put a password anywhere.
"""

import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TypeAlias

from msgspec import Struct

from kvcore import limits
from kvcore.jetstream.go_format import parse_duration
from kvcore.limits import Nanos
from kvcore.nats.integers import INT64
from kvcore.server.secrets import is_hash
from kvcore.structs import FrozenStruct

ConfigValue: TypeAlias = "str | list[ConfigEntry] | dict[str, ConfigEntry]"


class Line(FrozenStruct):
    """A position in a configuration file; `number` counts from 1."""

    path: Path
    number: int

    def __str__(self) -> str:
        return f"{self.path}:{self.number}"


class ConfError(Exception):
    """The configuration is invalid at `line`."""

    def __init__(self, line: Line, message: str) -> None:
        super().__init__(message)
        self.line = line


class ConfigEntry(Struct):
    """A configuration value and the line on which it, or its key, appears.

    `used` means that it is referenced as a variable, so its key need not be a known option.
    """

    value: ConfigValue
    line: Line
    used: bool = False
    may_be_secret: bool = False  # the key may be the rest of a badly quoted value


_SIZES = {
    "k": 10**3,
    "kb": limits.KIB,
    "ki": limits.KIB,
    "kib": limits.KIB,
    "m": 10**6,
    "mb": limits.MIB,
    "mi": limits.MIB,
    "mib": limits.MIB,
    "g": 10**9,
    "gb": limits.GIB,
    "gi": limits.GIB,
    "gib": limits.GIB,
    "t": 10**12,
    "tb": 1024 * limits.GIB,
    "ti": 1024 * limits.GIB,
    "tib": 1024 * limits.GIB,
}
_NUMBER = re.compile(r"(-?\d+)([a-zA-Z]{0,3})")
_EVIDENT_KEY = re.compile(r'(?<=\s)\w+\s*[:={]\s|"\w+"\s*:')
_ESCAPES = {"t": "\t", "n": "\n", "r": "\r", '"': '"', "\\": "\\"}
_SWITCHES = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}
_MAX_DEPTH = limits.MAX_JSON_DEPTH


def parse(path: Path, environment: Mapping[str, str]) -> dict[str, ConfigEntry]:
    """Return a file's outermost block, with variables and includes resolved.

    Raises:
        OSError: The file can't be read.
        ConfError: The syntax is invalid, or an included file can't be read.
    """
    return _ConfigParser(_read_text(path), environment, Line(path, 1)).read_file([])


def _read_text(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8")
    except UnicodeDecodeError:
        raise ConfError(Line(path, 1), "the file is not UTF-8 text") from None


def parse_size(text: str) -> int | None:
    """Convert a size such as `1GB` to bytes, or return None if it is invalid."""
    match = _NUMBER.fullmatch(text)
    if match is None:
        return None
    unit = match[2].lower()
    if unit and unit not in _SIZES:
        return None
    size = int(match[1]) * _SIZES.get(unit, 1)
    return size if size in INT64 else None


def read_switch(text: str) -> bool | None:
    """Parse true/yes/on or false/no/off, and return None for anything else."""
    return _SWITCHES.get(text.lower())


class _ConfigParser:
    def __init__(self, text: str, environment: Mapping[str, str], line: Line) -> None:
        self._text = text
        self._environment = environment
        self._position = 0
        self._line = line

    def read_file(self, scopes: list[dict[str, ConfigEntry]]) -> dict[str, ConfigEntry]:
        """Parse the top-level block, which may be enclosed in braces."""
        self._skip(separators=True)
        if self._peek() != "{":
            return self.read_block(closed_by="", scopes=scopes)
        self._position += 1
        entries = self.read_block("}", scopes)
        self._skip(separators=True)
        if self._peek():
            raise ConfError(self._line, "unexpected text after the top-level closing brace")
        return entries

    def read_block(
        self, closed_by: str, scopes: list[dict[str, ConfigEntry]]
    ) -> dict[str, ConfigEntry]:
        entries: dict[str, ConfigEntry] = {}
        start_line = self._line.number
        if len(scopes) > _MAX_DEPTH:
            raise ConfError(self._line, f"blocks nest deeper than {_MAX_DEPTH}")

        while True:
            previous_line = self._line
            self._skip(separators=True)
            if self._peek() == closed_by:
                self._position += 1
                return entries
            if not self._peek():
                raise ConfError(
                    self._line, f"the block opened on line {start_line} is never closed"
                )

            # An unquoted password that contains a space can be parsed as a value and another key.
            # Unless the key clearly starts a setting, keep it out of the "unknown field" error.
            line = self._line
            follows_value = bool(entries) and line == previous_line
            may_be_secret = follows_value and not _EVIDENT_KEY.match(self._text, self._position)

            key = self._read_key()
            self._skip(separators=False)
            if key.lower() == "include":
                entries.update(self._include(len(scopes) + 1))
                continue

            if self._peek() in (":", "="):
                self._position += 1
                self._skip(separators=False, newlines=True)
            entries[key] = ConfigEntry(
                self._read_value([entries, *scopes]), line, may_be_secret=may_be_secret
            )

    def _include(self, depth: int) -> dict[str, ConfigEntry]:
        line = self._line
        if depth > _MAX_DEPTH:
            raise ConfError(line, f"includes form a cycle or nest deeper than {_MAX_DEPTH}")
        # As in nats-server, an included file can't see the including file's variables.
        scopes: list[dict[str, ConfigEntry]] = [{}] * depth
        path = line.path.parent / as_text(ConfigEntry(self._read_value(scopes), line))
        try:
            text = _read_text(path)
        except OSError as error:
            raise ConfError(line, f"can't include {path}: {error.strerror}") from error
        return _ConfigParser(text, self._environment, Line(path, 1)).read_file(scopes)

    def _read_key(self) -> str:
        if self._peek() in ('"', "'"):
            return self._read_quoted()
        match = re.compile(r"[^\s:={}\[\],;#\"']+").match(self._text, self._position)
        if match is None:
            raise ConfError(self._line, "expected an option name")
        self._position = match.end()
        return match[0]

    def _read_value(self, scopes: list[dict[str, ConfigEntry]]) -> ConfigValue:
        first = self._peek()
        if first == "{":
            self._position += 1
            return self.read_block("}", scopes)
        if first == "[":
            self._position += 1
            return self._read_list(scopes)
        if first in ('"', "'"):
            return self._read_quoted()
        return self._read_unquoted(scopes)

    def _read_list(self, scopes: list[dict[str, ConfigEntry]]) -> list[ConfigEntry]:
        items: list[ConfigEntry] = []
        start_line = self._line.number
        if len(scopes) > _MAX_DEPTH:
            raise ConfError(self._line, f"lists nest deeper than {_MAX_DEPTH}")
        while True:
            self._skip(separators=True)
            if self._peek() == "]":
                self._position += 1
                return items
            if not self._peek():
                raise ConfError(self._line, f"the list opened on line {start_line} is never closed")
            line = self._line
            items.append(ConfigEntry(self._read_value([{}, *scopes]), line))

    def _read_unquoted(self, scopes: list[dict[str, ConfigEntry]]) -> ConfigValue:
        match = re.compile(r"[^\s,;\]}]+").match(self._text, self._position)
        if match is None:
            raise ConfError(self._line, "a value is missing")
        self._position = match.end()
        word = match[0]
        if word.startswith("$") and not is_hash(word):
            return self._resolve_variable(word[1:], scopes)
        return word

    def _resolve_variable(self, name: str, scopes: list[dict[str, ConfigEntry]]) -> ConfigValue:
        for scope in scopes:
            if name in scope:
                scope[name].used = True
                return scope[name].value
        if name not in self._environment:
            raise ConfError(self._line, "undefined variable: define it, or quote a literal $ value")
        text = self._environment[name]
        if not text.lstrip().startswith(("[", "{", '"', "'")):
            return text
        # Taken as plain text, a list of denied subjects would match nothing.
        return _ConfigParser(text.strip(), self._environment, self._line).read_single_value(scopes)

    def read_single_value(self, scopes: list[dict[str, ConfigEntry]]) -> ConfigValue:
        """Parse a text that consists of exactly one value."""
        value = self._read_value(scopes)
        if self._peek():
            raise ConfError(self._line, "the environment variable holds more than one value")
        return value

    def _read_quoted(self) -> str:
        quote = self._peek()
        start_line = self._line
        self._position += 1
        chars: list[str] = []
        while (char := self._peek()) != quote:
            if not char:
                raise ConfError(start_line, "unterminated quoted string")
            self._position += 1
            if char == "\n":
                self._line = Line(self._line.path, self._line.number + 1)
            if char == "\\" and quote == '"':
                escape = self._peek()
                if escape not in _ESCAPES:
                    raise ConfError(self._line, "unknown escape sequence: use single quotes")
                char = _ESCAPES[escape]
                self._position += 1
            chars.append(char)
        self._position += 1
        return "".join(chars)

    def _skip(self, *, separators: bool, newlines: bool = False) -> None:
        """Skip whitespace and comments and, with `separators`, newlines, commas and semicolons."""
        while char := self._peek():
            if char == "\n":
                if not (separators or newlines):
                    return
                self._line = Line(self._line.path, self._line.number + 1)
            elif char == "#" or self._text.startswith("//", self._position):
                end = self._text.find("\n", self._position)
                self._position = len(self._text) if end < 0 else end
                continue
            elif not (char.isspace() or (separators and char in ",;")):
                return
            self._position += 1

    def _peek(self) -> str:
        return self._text[self._position : self._position + 1]


class SettingsBuilder:
    """An accumulator for the setting `values` that option readers extract from a file."""

    def __init__(self, values: dict[str, object]) -> None:
        self.values = values

    def read_block(
        self, block: dict[str, ConfigEntry], readers: Mapping[str, "OptionReader"]
    ) -> None:
        """Read each option of a block that `options.normalize` returned."""
        for key, entry in block.items():
            readers[key](self, entry)


OptionReader: TypeAlias = Callable[[SettingsBuilder, ConfigEntry], None]


def as_text(entry: ConfigEntry) -> str:
    """Return an entry's value as a string, or raise `ConfError` for a list or block."""
    if not isinstance(entry.value, str):
        kind = "list" if isinstance(entry.value, list) else "block"
        raise ConfError(entry.line, f"expected a single value, not a {kind}")
    return entry.value


def as_number(entry: ConfigEntry) -> int:
    """Parse an entry as an integer or a size in bytes (`64KB`), or raise `ConfError`."""
    number = parse_size(as_text(entry))
    if number is None:
        raise ConfError(entry.line, "expected a number")
    return number


def as_switch(entry: ConfigEntry) -> bool:
    """Parse an entry as a boolean, or raise `ConfError`."""
    is_on = read_switch(as_text(entry))
    if is_on is None:
        raise ConfError(entry.line, "expected true or false")
    return is_on


def as_duration(entry: ConfigEntry) -> Nanos:
    """Convert a duration (`2m`, or plain seconds) to nanoseconds, or raise `ConfError`."""
    text = as_text(entry)
    nanos = parse_duration(f"{text}s" if text.replace(".", "", 1).isdecimal() else text)
    if nanos is None or nanos < 0:
        raise ConfError(entry.line, "expected a duration such as 250ms, 10s or 2m")
    return nanos


def as_block(entry: ConfigEntry) -> dict[str, ConfigEntry]:
    """Return the entries of a block by key, or raise `ConfError` if `entry` is not a block."""
    if not isinstance(entry.value, dict):
        raise ConfError(entry.line, "expected a block in braces")
    return entry.value


def as_list(entry: ConfigEntry) -> list[ConfigEntry]:
    """Return the items of a list entry, treating any other value as a one-item list."""
    return entry.value if isinstance(entry.value, list) else [entry]


def text_reader(setting: str) -> OptionReader:
    """Return an option reader that stores a string in `setting`."""
    return lambda builder, entry: builder.values.update({setting: as_text(entry)})


def number_reader(setting: str) -> OptionReader:
    """Return an option reader that stores an integer in `setting`."""
    return lambda builder, entry: builder.values.update({setting: as_number(entry)})


def switch_reader(setting: str) -> OptionReader:
    """Return an option reader that stores a boolean in `setting`."""
    return lambda builder, entry: builder.values.update({setting: as_switch(entry)})


def duration_reader(setting: str) -> OptionReader:
    """Return an option reader that stores a duration, in nanoseconds, in `setting`."""
    return lambda builder, entry: builder.values.update({setting: as_duration(entry)})
