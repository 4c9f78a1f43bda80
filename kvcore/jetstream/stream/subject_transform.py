"""Subject transforms: map one subject to another by wildcard position.

    source "$KV.b.>"   target "out.>"                  $KV.b.a.x  →  out.a.x
    source "a.*.*"     target "b.$2.{{wildcard(1)}}"   a.1.2      →  b.2.1

Only a whole token can be a reference: `x$1` and `$x` are literals. As in nats-server, `$0` is the
subject's first token. `Transform.parse` validates the transform up front, so applying it to a
message never fails.

The only supported mapping function is `wildcard`.
"""

import re
from collections.abc import Mapping

from kvcore import limits
from kvcore.nats import subject as subjects
from kvcore.structs import FrozenStruct

_REFERENCE = re.compile(r"\$(\d{1,9})|\{\{\s*[wW]ildcard\s*\(\s*(\d{1,9})\s*\)\s*\}\}", re.ASCII)


class Transform(FrozenStruct):
    """A parsed subject transform.

    `parts` are the target's tokens. An integer n refers to the token matched by the source's nth
    `*`, and 0 to the subject's first token.
    """

    source: str
    parts: tuple[str | int, ...]

    @classmethod
    def parse(cls, source: str, target: str) -> "Transform | None":
        """Parse a source and target pattern. Return None if the transform is invalid."""
        source_tokens, tokens = source.split("."), target.split(".")
        valid = subjects.is_valid_subject(source) and subjects.is_well_formed(target)
        if not valid or "*" in tokens or (source_tokens[-1] == ">") != (tokens[-1] == ">"):
            return None

        wildcards = source_tokens.count("*")
        has_wildcard = bool(wildcards) or source_tokens[-1] == ">"
        parts: list[str | int] = []
        for token in tokens:
            reference = _REFERENCE.fullmatch(token)
            if reference is not None:
                number = int(reference.group(1) or reference.group(2))
                if number > wildcards or not has_wildcard:
                    return None
                parts.append(number)
            elif (token[:2], token[-2:]) == ("{{", "}}") or not subjects.is_valid_subject(token):
                return None
            else:
                parts.append(token)
        return cls(source, tuple(parts))

    @classmethod
    def from_config(cls, settings: Mapping[str, object]) -> "Transform | None":
        """Parse `src` (all subjects if empty) and `dest`. Return None if invalid or disabled."""
        return cls.parse(str(settings.get("src") or ">"), str(settings.get("dest") or ""))

    @property
    def target_pattern(self) -> str:
        """A wildcard subject that matches every result of the transform."""
        return ".".join("*" if isinstance(part, int) else part for part in self.parts)

    def apply(self, subject: str) -> str:
        """Transform a matching subject, or keep it if the result would be too long to store.

        A target that repeats one long token is enough to exceed the limit.
        """
        transformed = self.target(subject)
        is_too_long = len(transformed.encode("utf-8", "surrogateescape")) > limits.MAX_SUBJECT_BYTES
        return subject if is_too_long else transformed

    def target(self, subject: str) -> str:
        """Transform a matching subject without checking the length of the result."""
        tokens = subject.split(".")
        source_tokens = self.source.split(".")
        captures = [tokens[0]]
        captures += [
            token for token, pattern in zip(tokens, source_tokens, strict=False) if pattern == "*"
        ]
        rest = ".".join(tokens[len(source_tokens) - 1 :])

        target_tokens = []
        for part in self.parts:
            if isinstance(part, int):
                target_tokens.append(captures[part])
            elif part == ">":
                target_tokens.append(rest)
            else:
                target_tokens.append(part)
        return ".".join(target_tokens)
