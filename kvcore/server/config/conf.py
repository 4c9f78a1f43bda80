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
file. Dates and block strings in parentheses are not supported. `input_limits.py` bounds the work.

An `OptionReader` converts one entry into one setting. Errors give the file and line but never quote
a value, because a typo can put a password anywhere.
"""

import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TypeAlias

from msgspec import Struct

from kvcore.jetstream.go_format import parse_duration
from kvcore.limits import Nanos
from kvcore.nats.integers import INT64, parse_integer
from kvcore.server.config.input_limits import (
    MAX_DEPTH,
    MAX_INCLUDES,
    MAX_TOTAL_CHARS,
    MAX_TOTAL_VALUES,
    MAX_VALUE_CHARS,
)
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


class _Quoted(str):
    """A value that was written in quotes, which change the meaning of a storage size."""

    __slots__ = ()


class EmptyVariable(str):
    """The value of an empty environment variable, which must not turn a password or token off."""

    __slots__ = ()


_Scopes: TypeAlias = list[dict[str, ConfigEntry]]  # the enclosing blocks, innermost first

_SIZE = re.compile(r"([-+]?[0-9]+)(?:([kmgtpe])(b|ib?)?)?")
_BLANK = re.compile(r"[^\S\n]*")
_SPACE = re.compile(r"\s*")
_SEPARATORS = re.compile(r"[\s,;]*")
_KEY = re.compile(r"[^\s:={}\[\],;#\"']+")
_EVIDENT_KEY = re.compile(r'(?<=\s)\w+\s*[:={]\s|"\w+"\s*:')
_WORD = re.compile(r"[^\s,;\]}]+")
_COMMENT_LIKE_WORD = re.compile(r"(#|//)[^\s,;\]}]+[^\S\n]*([\n,;}]|\Z)")
_QUOTED = {"'": re.compile(r"'([^']*)'"), '"': re.compile(r'"((?:[^"\\]|\\.)*)"', re.DOTALL)}
_ESCAPE = re.compile(rb"\\(x[0-9a-fA-F]{2}|.)", re.DOTALL)
_ESCAPES = {b"t": b"\t", b"n": b"\n", b"r": b"\r", b'"': b'"', b"\\": b"\\"}
_SWITCHES = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}


def parse(path: Path, environment: Mapping[str, str]) -> dict[str, ConfigEntry]:
    """Return a file's outermost block, with variables and includes resolved.

    Raises:
        OSError: The file can't be read.
        ConfError: The syntax is invalid, a limit is exceeded, or an included file can't be read.
    """
    return _ConfigParser(_read_text(path), environment, Line(path, 1), _Usage()).read_file([])


def _read_text(path: Path) -> str:
    try:
        with path.open(encoding="utf-8-sig") as file:
            return file.read(MAX_TOTAL_CHARS + 1)
    except UnicodeDecodeError:
        raise ConfError(Line(path, 1), "the file is not UTF-8 text: save it as UTF-8") from None


def parse_size(text: str) -> int | None:
    """Convert a size such as `1GB` (2**30) or `1G` (10**9) to bytes; None if it is invalid."""
    match = _SIZE.fullmatch(text.lower())
    if match is None or (size := parse_integer(match[1])) is None:
        return None
    if match[2]:
        size *= (1024 if match[3] else 1000) ** ("kmgtpe".index(match[2]) + 1)
    return size if size in INT64 else None


def read_switch(text: str) -> bool | None:
    """Parse true/yes/on or false/no/off, and return None for anything else."""
    return _SWITCHES.get(text.lower())


class _Usage(Struct):
    """The size of a configuration so far, as if its includes and variables were written out."""

    chars: int = 0
    values: int = 0
    includes: int = 0

    def add(self, line: Line, *, chars: int = 0, values: int = 0, includes: int = 0) -> None:
        self.chars += chars
        self.values += values
        self.includes += includes
        if self.chars > MAX_TOTAL_CHARS:
            limit = f"{MAX_TOTAL_CHARS:,} characters"
        elif self.values > MAX_TOTAL_VALUES:
            limit = f"{MAX_TOTAL_VALUES:,} values"
        elif self.includes > MAX_INCLUDES:
            limit = f"{MAX_INCLUDES:,} includes"
        else:
            return
        counting = "counting every use of an included file or a variable"
        raise ConfError(line, f"the configuration has more than {limit}, {counting}")


class _ConfigParser:
    def __init__(
        self, text: str, environment: Mapping[str, str], line: Line, usage: _Usage
    ) -> None:
        usage.add(line, chars=len(text))
        self._text = text
        self._environment = environment
        self._position = 0
        self._line = line
        self._usage = usage

    def read_file(self, scopes: _Scopes) -> dict[str, ConfigEntry]:
        """Parse the top-level block, which may be enclosed in braces."""
        self._skip(_SEPARATORS)
        is_enclosed = self._peek() == "{"
        if is_enclosed:
            self._position += 1
        entries = self._read_block(scopes, must_close=is_enclosed)
        self._skip(_SEPARATORS)
        if self._peek():
            raise ConfError(self._line, "unexpected text after the top-level closing brace")
        return entries

    def _read_block(self, scopes: _Scopes, *, must_close: bool = True) -> dict[str, ConfigEntry]:
        entries: dict[str, ConfigEntry] = {}
        start_line = self._line.number
        while True:
            previous_line = self._line
            self._skip(_SEPARATORS)
            if self._peek() == "}":  # nats-server tolerates a spare one at the end of a file
                self._position += 1
                return entries
            if not self._peek():
                if not must_close:
                    return entries
                raise ConfError(
                    self._line, f"the block opened on line {start_line} is never closed"
                )

            # An unquoted password that contains a space can be parsed as a value and another key.
            # Unless the key clearly starts a setting, keep it out of the "unknown field" error.
            line = self._line
            follows_value = bool(entries) and line == previous_line
            may_be_secret = follows_value and not _EVIDENT_KEY.match(self._text, self._position)

            key = self._read_key()
            self._skip_to_value()
            if key.lower() == "include":
                entries.update(self._include(len(scopes) + 1))
            else:
                value = self._read_value([entries, *scopes])
                entries[key] = ConfigEntry(value, line, may_be_secret=may_be_secret)

    def _skip_to_value(self) -> None:
        """Skip the optional `:` or `=` after a key. It and the value may be on later lines."""
        line = self._line
        self._skip(_SPACE)
        if self._peek() in (":", "="):
            self._position += 1
            self._consume(_BLANK)
            if _COMMENT_LIKE_WORD.match(self._text, self._position):  # as in `password: #secret`
                return
            self._skip(_SPACE)
        elif self._line != line and _EVIDENT_KEY.match(self._text, self._position):
            raise ConfError(line, "a value is missing")
        if self._peek() in ("", "}"):
            raise ConfError(line, "a value is missing")

    def _include(self, depth: int) -> dict[str, ConfigEntry]:
        line = self._line
        if depth >= MAX_DEPTH:
            raise ConfError(line, f"includes form a cycle or nest deeper than {MAX_DEPTH}")
        self._usage.add(line, includes=1)

        # As in nats-server, an included file can't see the including file's variables.
        scopes: _Scopes = [{}] * depth
        path = line.path.parent / as_text(ConfigEntry(self._read_value(scopes), line))
        try:
            text = _read_text(path)
        except OSError as error:
            raise ConfError(line, f"can't include {path}: {error.strerror}") from error
        return _ConfigParser(text, self._environment, Line(path, 1), self._usage).read_file(scopes)

    def _read_key(self) -> str:
        if self._peek() in _QUOTED:
            return self._read_quoted()
        return self._read_word(
            _KEY, "expected an option name: quote values that contain punctuation"
        )

    def _read_value(self, scopes: _Scopes) -> ConfigValue:
        self._count_value(len(scopes))
        first = self._peek()
        if first == "{":
            self._position += 1
            return self._read_block(scopes)
        if first == "[":
            self._position += 1
            return self._read_list(scopes)
        if first in _QUOTED:
            return _Quoted(self._read_quoted())

        word = self._read_word(_WORD, "a value is missing")
        if word.startswith("$") and not is_hash(word):
            return self._resolve_variable(word[1:], scopes)
        return word

    def _count_value(self, depth: int, chars: int = 0) -> None:
        if depth > MAX_DEPTH:
            raise ConfError(self._line, f"blocks, lists or variables nest deeper than {MAX_DEPTH}")
        self._usage.add(self._line, chars=chars, values=1)

    def _read_list(self, scopes: _Scopes) -> list[ConfigEntry]:
        items: list[ConfigEntry] = []
        start_line = self._line.number
        while True:
            self._skip(_SEPARATORS)
            if self._peek() == "]":
                self._position += 1
                return items
            if not self._peek():
                raise ConfError(self._line, f"the list opened on line {start_line} is never closed")
            line = self._line
            items.append(ConfigEntry(self._read_value([{}, *scopes]), line))

    def _resolve_variable(self, name: str, scopes: _Scopes) -> ConfigValue:
        for scope in scopes:
            if name in scope:
                scope[name].used = True
                self._count_copy(scope[name].value, len(scopes))
                return scope[name].value
        if name not in self._environment:
            raise ConfError(self._line, "undefined variable: define it, or quote a literal $ value")

        text = self._environment[name]
        parser = _ConfigParser(text, self._environment, self._line, self._usage)
        return parser.read_environment_value([{}, *scopes])

    def _count_copy(self, value: ConfigValue, depth: int, key: str = "") -> None:
        """Count a variable's value again. It is shared, but the readers visit it for each use."""
        self._count_value(depth, len(key) + (len(value) if isinstance(value, str) else 0))
        if isinstance(value, list):
            for item in value:
                self._count_copy(item.value, depth + 1)
        elif isinstance(value, dict):
            for name, item in value.items():
                self._count_copy(item.value, depth + 1, name)

    def read_environment_value(self, scopes: _Scopes) -> ConfigValue:
        """Parse an environment variable: one value in the file's syntax, or else plain text."""
        if self._text.isspace():  # stripped, it would turn a token or password off
            raise ConfError(self._line, "the environment variable holds only whitespace")
        text = self._text = self._text.strip()  # a secret often ends with a newline
        is_reference = text.startswith("$") and text[1:] in self._environment
        if not (is_reference or text.startswith(("[", "{", '"', "'"))):
            return self._check_length(text) or EmptyVariable()

        # Taken as plain text, a list of denied subjects would match nothing.
        value = self._read_value(scopes)
        if self._peek():
            raise ConfError(self._line, "the environment variable holds more than one value")
        return value

    def _read_word(self, pattern: re.Pattern[str], problem: str) -> str:
        word = self._consume(pattern)
        if not word:
            raise ConfError(self._line, problem)
        return self._check_length(word)

    def _check_length(self, text: str) -> str:
        if len(text) > MAX_VALUE_CHARS:
            raise ConfError(self._line, f"a key or value has over {MAX_VALUE_CHARS:,} characters")
        return text

    def _read_quoted(self) -> str:
        quote, start = self._peek(), self._position
        match = _QUOTED[quote].match(self._text, start, start + MAX_VALUE_CHARS + 2)
        if match is None:
            problem = f"unterminated quoted string, or one of over {MAX_VALUE_CHARS:,} characters"
            raise ConfError(self._line, problem)

        text = match[1]
        if quote == '"' and "\\" in text:  # `\x` gives a byte, which may be part of a character
            try:
                text = _ESCAPE.sub(self._unescape, text.encode()).decode()
            except UnicodeError:
                raise ConfError(self._line, "a quoted string is not valid UTF-8") from None
        self._advance(match.end())
        return text

    def _unescape(self, match: re.Match[bytes]) -> bytes:
        if len(match[1]) > 1:
            return bytes([int(match[1][1:], 16)])
        if match[1] not in _ESCAPES:
            raise ConfError(self._line, "unknown escape sequence: use single quotes")
        return _ESCAPES[match[1]]

    def _skip(self, filler: re.Pattern[str]) -> None:
        """Skip comments, and the `filler` around them."""
        text, end = self._text, self._position
        while match := filler.match(text, end):
            end = match.end()
            if not text.startswith(("#", "//"), end):
                break
            end = text.find("\n", end) + 1 or len(text)
        self._advance(end)

    def _consume(self, pattern: re.Pattern[str]) -> str:
        """Return and pass the text within this line that `pattern` matches, if any."""
        match = pattern.match(self._text, self._position)
        text = match[0] if match else ""
        self._position += len(text)
        return text

    def _advance(self, end: int) -> None:
        if newlines := self._text.count("\n", self._position, end):
            self._line = Line(self._line.path, self._line.number + newlines)
        self._position = end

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
    if "\0" in entry.value:  # the operating system rejects it in paths and hosts
        raise ConfError(entry.line, "a value can't contain a null character")
    return str(entry.value)


def as_number(entry: ConfigEntry) -> int:
    """Parse an entry as an integer or a size in bytes (`64KB`), or raise `ConfError`."""
    number = parse_size(as_text(entry))
    if number is None:
        raise ConfError(entry.line, "expected a number: a 64-bit integer such as 4222 or 512MB")
    return number


def as_storage_size(entry: ConfigEntry) -> int:
    """Parse a size like `as_number`, except that a quoted `"2G"` is 2 GiB, as in nats-server."""
    text = as_text(entry)
    if isinstance(entry.value, _Quoted) and text.lower().endswith(tuple("kmgt")):
        entry = ConfigEntry(f"{text}iB", entry.line)
    return as_number(entry)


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
