"""Subject transforms: map one subject to another by wildcard position.

    source "$KV.b.>"   target "out.>"                  $KV.b.a.x  →  out.a.x
    source "a.*.*"     target "b.$2.{{wildcard(1)}}"   a.1.2      →  b.2.1

Only a whole token can be a reference: `x$1` and `$x` are literals. As in nats-server, `$0` is the
subject's first token. `Transform.parse` validates the transform up front, so applying it to a
message never fails.

The only supported mapping function is `wildcard`.
"""

import re
from collections import Counter
from collections.abc import Mapping

from kvcore import limits
from kvcore.nats import subject as subjects
from kvcore.structs import FrozenStruct

_REFERENCE = re.compile(r"\$(\d{1,9})|\{\{\s*[wW]ildcard\s*\(\s*(\d{1,9})\s*\)\s*\}\}", re.ASCII)
_REST = -1


class Transform(FrozenStruct):
    """A parsed subject transform.

    `parts` are the target's tokens. An integer n refers to the token matched by the source's nth
    `*`, 0 to the subject's first token, and `_REST` to the tokens matched by `>`.

    `fixed_bytes` (the literals and dots) and `reference_counts` give a result's size before it is
    built: a target that repeats one long token can otherwise fill the memory.
    """

    source: str
    parts: tuple[str | int, ...]
    fixed_bytes: int
    reference_counts: tuple[tuple[int, int], ...]

    @classmethod
    def parse(cls, source: str, target: str) -> "Transform | None":
        """Parse a source and target pattern. Return None if the transform is invalid."""
        source_tokens, tokens = source.split("."), target.split(".")
        valid = subjects.is_valid_subject(source) and subjects.is_well_formed(target)
        if not valid or "*" in tokens or (source_tokens[-1] == ">") != (tokens[-1] == ">"):
            return None

        wildcards = source_tokens.count("*")
        has_wildcard = bool(wildcards) or source_tokens[-1] == ">"
        numbers = {">": _REST}
        for token in dict.fromkeys(tokens):
            reference = _REFERENCE.fullmatch(token)
            if reference is not None:
                number = int(reference.group(1) or reference.group(2))
                if number > wildcards or not has_wildcard:
                    return None
                numbers[token] = number
            elif (token[:2], token[-2:]) == ("{{", "}}") or not subjects.is_valid_subject(token):
                return None

        parts = tuple([numbers.get(token, token) for token in tokens])
        counts = Counter(parts).items()
        literal_bytes = sum(_count_bytes(part) * n for part, n in counts if isinstance(part, str))
        references = tuple((part, n) for part, n in counts if isinstance(part, int))
        return cls(source, parts, literal_bytes + len(parts) - 1, references)

    @classmethod
    def from_config(cls, settings: Mapping[str, object]) -> "Transform | None":
        """Parse `src` (all subjects if empty) and `dest`. Return None if invalid or disabled."""
        return cls.parse(str(settings.get("src") or ">"), str(settings.get("dest") or ""))

    @property
    def target_pattern(self) -> str:
        """A wildcard subject that matches every result of the transform."""
        wildcards = (">" if part == _REST else part for part in self.parts)
        return ".".join("*" if isinstance(part, int) else part for part in wildcards)

    def apply(self, subject: str, max_bytes: int = limits.MAX_SUBJECT_BYTES) -> str | None:
        """Transform a subject. Return None if it doesn't match or the result is too long."""
        if not subjects.matches(self.source, subject):
            return None
        tokens, source_tokens = subject.split("."), self.source.split(".")
        captures = [tokens[0]]
        captures += [
            token for token, pattern in zip(tokens, source_tokens, strict=False) if pattern == "*"
        ]
        captures.append(".".join(tokens[len(source_tokens) - 1 :]))

        size = sum(_count_bytes(captures[part]) * count for part, count in self.reference_counts)
        if self.fixed_bytes + size > max_bytes:
            return None
        return ".".join([captures[part] if isinstance(part, int) else part for part in self.parts])


def _count_bytes(text: str) -> int:
    return len(text.encode("utf-8", "surrogateescape"))
