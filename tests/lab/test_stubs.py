import functools

import pytest

from kvcore.lab.checks.stubs import find_placeholders, is_stub


def with_docstring(x: int) -> tuple[int, ...]:
    """Does it."""
    ...  # noqa: PIE790


def only_docstring():
    """Does it."""


def only_pass():
    pass


def only_ellipsis(): ...


async def asynchronous(x):
    """Does it."""
    ...  # noqa: PIE790


def assigns_the_placeholder(x):
    """Does it."""
    subject = f"$KV.b.{x}"
    value = ...
    return subject, value


def returns_the_placeholder(x):
    return ...


class UnwrittenClass:
    def one(self):
        """Does it."""
        ...  # noqa: PIE790

    async def two(self): ...


def with_default(x=...): ...


@functools.lru_cache
def decorated(x): ...


def written(x):
    """Does it."""
    return x


def written_above_the_old_placeholder(x):
    x.append(1)
    ...  # noqa: PIE790


def returns_none(x):
    return None


def slices(x):
    return x[..., 0]


async def written_async(x):
    return x


class HalfWritten:
    def one(self):
        return 1

    def two(self): ...


STUBS = [
    with_docstring,
    only_docstring,
    only_pass,
    only_ellipsis,
    asynchronous,
    assigns_the_placeholder,
    returns_the_placeholder,
    UnwrittenClass,
    with_default,
    decorated,
    functools.partial(with_docstring, 1),
    lambda x: ...,
    ...,
]
WRITTEN = [
    written,
    written_above_the_old_placeholder,
    returns_none,
    slices,
    written_async,
    HalfWritten,
    lambda x: x,
    lambda x: None,
    len,
    3,
    None,
    "...",
]


@pytest.mark.parametrize("stub", STUBS, ids=lambda each: getattr(each, "__name__", repr(each))[:20])
def test_detects_untouched_stub(stub):
    assert is_stub(stub)


@pytest.mark.parametrize("answer", WRITTEN, ids=lambda each: getattr(each, "__name__", repr(each)))
def test_an_attempt_is_not_a_stub(answer):
    assert not is_stub(answer)


@pytest.mark.parametrize(
    "text", ["def f(x):\n    'doc'\n    ...", "async def f(x):\n    'doc'\n    ..."]
)
def test_detects_stub_from_bytecode(text):
    space = {}
    exec(text, space)
    assert is_stub(space["f"])


@pytest.mark.parametrize(
    "text",
    [
        "def f(x):\n    return x",
        "def f(x):\n    return 3",
        "def f(x):\n    g()",
        "async def f(x):\n    return 3",
        "async def f(x):\n    await x",
    ],
)
def test_detects_attempt_from_bytecode(text):
    space = {}
    exec(text, space)
    assert not is_stub(space["f"])


def test_finds_placeholders_in_dict():
    answers = {"verdicts": {"S3": "true", "S4": ..., "S5": ...}, "f": written}
    assert find_placeholders(answers) == ["S4", "S5"]
    assert find_placeholders({"verdicts": {}}) == ["verdicts"]
    assert find_placeholders({"verdicts": {"S3": False}}) == []


@pytest.mark.parametrize("value", [True, -1, "", "done"])
def test_function_without_source_that_returns_a_constant_is_not_a_stub(value):
    namespace = {}
    exec(f"def answer():\n    'Does it.'\n    return {value!r}", namespace)
    assert not is_stub(namespace["answer"])
