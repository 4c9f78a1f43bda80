"""Tests for the mutual authentication handshake between servers."""

from contextlib import suppress
from random import Random

import pytest

from kvcore import limits
from kvcore.server.handshake import (
    Handshake,
    HandshakeError,
    Introduction,
    encode_rejection,
    read_introduction,
)

SECRET = b"secret\n0123456789abcdef"


def introduction(server, cluster="c", nonce="11", instance="i"):
    return Introduction(cluster, server, f"{instance}-{server}", nonce, "127.0.0.1:6222")


def make_handshake(
    server, *, is_dialer, key=SECRET, identity_error="", duplicate_error="", cluster="c", nonce="11"
):
    met = []

    def record_peer(peer):
        met.append(peer)
        return identity_error

    return Handshake(
        introduction(server, cluster, nonce),
        key,
        is_dialer=is_dialer,
        check_identity=record_peer,
        check_duplicate=lambda _peer: duplicate_error,
    )


def run_handshake(dialer, listener):
    """Exchange bytes until both sides are done sending, and return everything sent."""
    to_listener, to_dialer = dialer.begin(), listener.begin()
    transcript = [to_listener]
    while to_listener or to_dialer:
        to_dialer += listener.feed(to_listener) if to_listener else b""
        to_listener = dialer.feed(to_dialer) if to_dialer else b""
        transcript += [to_dialer, to_listener]
        to_dialer = b""
    return transcript


@pytest.mark.parametrize(("dialer", "listener"), [("n1", "n2"), ("n2", "n1")])
def test_shared_secret_authenticates_in_either_direction(dialer, listener):
    a, b = make_handshake(dialer, is_dialer=True), make_handshake(listener, is_dialer=False)
    transcript = b"".join(run_handshake(a, b))
    assert a.is_done
    assert b.is_done
    assert (a.peer.server, b.peer.server) == (listener, dialer)
    assert SECRET not in transcript
    assert b"0123456789abcdef" not in transcript


@pytest.mark.parametrize(
    ("dialer", "listener", "word"), [("n1", "n2", b"LINK\n"), ("n2", "n1", b"PROOF ")]
)
def test_server_with_smaller_name_sends_last_message(dialer, listener, word):
    transcript = run_handshake(
        make_handshake(dialer, is_dialer=True), make_handshake(listener, is_dialer=False)
    )
    assert next(words for words in reversed(transcript) if words).startswith(word)


@pytest.mark.parametrize("key", [b"", b"secret\n0123456789abcdeF", b"user\na\nb"])
def test_both_sides_reject_wrong_secret(key):
    with pytest.raises(HandshakeError, match="secret") as refused:
        run_handshake(
            make_handshake("n1", is_dialer=True, key=key), make_handshake("n2", is_dialer=False)
        )
    assert refused.value.code == "proof"
    # A listener that accepts any proof must still provide its own.
    honest, forged = (
        make_handshake("n1", is_dialer=True),
        make_handshake("n2", is_dialer=False, key=key),
    )
    hello = forged.feed(honest.begin())
    honest.feed(hello)
    forged._expected_line = "introduction"
    with pytest.raises(HandshakeError, match="secret"):
        honest.feed(forged._encode_proof("listener"))
    assert not honest.is_done


def test_listener_sends_no_proof_to_unauthenticated_dialer():
    listener = make_handshake("n1", is_dialer=False)
    reply = listener.feed(introduction("n2").line() + b"\n")
    assert b"PROOF" not in reply
    with pytest.raises(HandshakeError):
        listener.feed(b"PROOF " + b"0" * 64 + b"\n")


def test_proof_cannot_be_replayed_or_reflected():
    a, b = (
        make_handshake("n1", is_dialer=True, nonce="aa"),
        make_handshake("n2", is_dialer=False, nonce="bb"),
    )
    transcript = run_handshake(a, b)
    proofs = [
        line for words in transcript for line in words.split(b"\n") if line.startswith(b"PROOF")
    ]
    assert len(set(proofs)) == 2
    for proof in proofs:
        fresh = make_handshake("n2", is_dialer=False, nonce="cc")
        fresh.feed(introduction("n1", nonce="aa").line() + b"\n")
        with pytest.raises(HandshakeError, match="secret"):
            fresh.feed(proof + b"\n")
    mirror = make_handshake("n2", is_dialer=False, nonce="bb")  # reflect the listener's own proof
    mirror.feed(introduction("n1", nonce="aa").line() + b"\n")
    with pytest.raises(HandshakeError, match="secret"):
        mirror.feed(proofs[1] + b"\n")


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("cluster", "d"),
        ("server", "n4"),
        ("instance", "x"),
        ("nonce", "ff"),
        ("address", "h:1"),
        ("cluster_id", "1f"),
    ],
)
def test_proof_covers_every_introduction_field(field, value):
    """A man in the middle who changes one field invalidates the proof."""
    a, b = (
        make_handshake("n1", is_dialer=True, nonce="aa"),
        make_handshake("n2", is_dialer=False, nonce="bb"),
    )
    words = a.begin().decode().split(" ")
    at = ["", "", "cluster", "server", "instance", "nonce", "address", "cluster_id"].index(field)
    words[at] = value + ("\n" if at == 7 else "")
    with pytest.raises(HandshakeError) as refused:
        b.feed(a.feed(b.feed(" ".join(words).encode())))
    assert refused.value.code == ("cluster" if field == "cluster" else "proof")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (b"INFO {}", "not a kvcore server"),
        (b"\xff\xfe", "not a kvcore server"),
        (b"", "not a kvcore server"),
        (b"KVCORE-ROUTE 1 c n i 1 h:1", "version mismatch"),
        (b"KVCORE-ROUTE", "version mismatch"),
        (b"KVCORE-ROUTE 2 c n i 1 -", "malformed"),
        (b"KVCORE-ROUTE 2 c n i 1 h:1 more -", "malformed"),
        (b"KVCORE-ROUTE 2 c  i 1 h:1 -", "malformed"),
        (b"KVCORE-ROUTE 2 c n\x07 i 1 h:1 -", "malformed"),
        (b"KVCORE-ROUTE 2 c n i 1 h -", "address"),
        (b"KVCORE-ROUTE 2 c n i 1 h:99999 -", "address"),
        (b"KVCORE-ROUTE 2 c n i 1 h:-1 -", "address"),
    ],
)
def test_rejects_malformed_introduction(line, message):
    with pytest.raises(HandshakeError, match=message):
        read_introduction(line)


def test_rejects_overlong_unterminated_line():
    listener = make_handshake("n1", is_dialer=False)
    listener.feed(b"x" * limits.MAX_PEER_LINE_BYTES)
    with pytest.raises(HandshakeError, match="too long"):
        listener.feed(b"x")


def test_keeps_bytes_received_after_handshake():
    a, b = make_handshake("n1", is_dialer=True), make_handshake("n2", is_dialer=False)
    proof = a.feed(b.feed(a.begin()))
    link = a.feed(b.feed(proof))
    b.feed(link + b"frames\n")
    assert b.rest == b"frames\n"


def test_handshake_tolerates_arbitrary_chunking():
    for seed in range(50):
        rng = Random(seed)
        a, b = make_handshake("n1", is_dialer=True), make_handshake("n2", is_dialer=False)
        wires = {"a": a.begin(), "b": b""}
        while wires["a"] or wires["b"]:
            for mine, theirs, other in (("a", "b", b), ("b", "a", a)):
                size = rng.randint(0, min(9, len(wires[mine])))
                chunk, wires[mine] = wires[mine][:size], wires[mine][size:]
                wires[theirs] += other.feed(chunk)
        assert a.is_done
        assert b.is_done


@pytest.mark.parametrize("code", ["self", "name", "certificate", "silence"])
def test_failed_identity_check_aborts_handshake(code):
    listener = make_handshake("n1", is_dialer=False, identity_error=code)
    with pytest.raises(HandshakeError) as refused:
        listener.feed(introduction("n2").line() + b"\n")
    assert refused.value.code == code


def test_only_smaller_name_checks_for_duplicate_route():
    a, b = (
        make_handshake("n1", is_dialer=True, duplicate_error="duplicate"),
        make_handshake("n2", is_dialer=False),
    )
    with pytest.raises(HandshakeError, match="Duplicate Route"):
        run_handshake(a, b)
    assert not b.is_done
    a, b = (
        make_handshake("n1", is_dialer=True),
        make_handshake("n2", is_dialer=False, duplicate_error="duplicate"),
    )
    run_handshake(a, b)
    assert b.is_done


def test_peer_rejection_code_maps_to_local_message():
    dialer = make_handshake("n1", is_dialer=True)
    dialer.begin()
    with pytest.raises(HandshakeError, match="--cluster_name"):
        dialer.feed(encode_rejection("cluster"))
    dialer = make_handshake("n1", is_dialer=True)
    with pytest.raises(HandshakeError, match="unknown reason"):
        dialer.feed(b"REFUSED " + b"\x1b[31m" * 20 + b"\n")
    assert encode_rejection("anything else") == b""


def test_forged_handshakes_never_succeed():
    rng = Random(1)
    honest = introduction("n2", nonce="22").line() + b"\n"
    linked = 0
    for _ in range(10_000):
        listener = make_handshake("n1", is_dialer=False, nonce=rng.randbytes(16).hex())
        match rng.randrange(4):
            case 0:
                words = rng.randbytes(rng.randrange(200))
            case 1:
                words = honest + b"PROOF " + rng.randbytes(32).hex().encode() + b"\n" + b"LINK\n"
            case 2:
                words = honest + b"LINK\n" + rng.randbytes(40)
            case _:
                cut = bytearray(honest)
                cut[rng.randrange(len(cut))] = rng.randrange(256)
                words = bytes(cut) + b"PROOF " + b"0" * 64 + b"\nLINK\n"
        with suppress(HandshakeError):
            listener.feed(words)
        linked += listener.is_done
    assert linked == 0
