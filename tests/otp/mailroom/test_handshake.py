"""The handshake by authkey: with ours, with that of the library, and with garbage."""

from __future__ import annotations

import hashlib
import hmac
import socket
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from multiprocessing import AuthenticationError as LibraryAuthenticationError
from multiprocessing.connection import Connection, answer_challenge, deliver_challenge

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otp.core.network.transport import FrameSocket
from otp.mailroom.network.handshake import AuthenticationError, Handshake

KEY = b"the cluster's key"
RANDOM = bytes(range(40))
PEER_SECONDS_MAX = 30.0  # the library's side runs in a thread; a broken handshake must not hang


def shake(ours: FrameSocket, handshake: Handshake) -> None:
    """Run our side over a socket to its end."""
    ours.sock.settimeout(PEER_SECONDS_MAX)
    for frame in handshake.opening:
        ours.send(frame)
    ours.flush()
    while not handshake.done:
        for frame in ours.receive(1):
            for answer in handshake.feed(frame):
                ours.send(answer)
        ours.flush()


def library_accepts(connection: Connection, key: bytes) -> None:
    """What multiprocessing.connection.Listener does."""
    deliver_challenge(connection, key)
    answer_challenge(connection, key)


def library_connects(connection: Connection, key: bytes) -> None:
    """What multiprocessing.connection.Client does."""
    answer_challenge(connection, key)
    deliver_challenge(connection, key)


LIBRARY: list[tuple[bool, Callable[[Connection, bytes], None]]] = [
    (True, library_connects),
    (False, library_accepts),
]


@pytest.mark.parametrize(("accepting", "library"), LIBRARY)
def test_the_handshake_works_with_multiprocessing(
    accepting: bool, library: Callable[[Connection, bytes], None]
) -> None:
    ours, theirs = socket.socketpair()
    channel = FrameSocket(ours)
    with ThreadPoolExecutor(1) as pool, Connection(theirs.detach()) as connection:
        peer = pool.submit(library, connection, KEY)
        shake(channel, Handshake(KEY, accepting=accepting, random=RANDOM))
        peer.result(PEER_SECONDS_MAX)
        channel.send(b"after it, frames")
        channel.flush()
        assert connection.recv_bytes() == b"after it, frames"
    channel.close()


@pytest.mark.parametrize(("accepting", "library"), LIBRARY)
def test_multiprocessing_with_another_key_is_refused(
    accepting: bool, library: Callable[[Connection, bytes], None]
) -> None:
    ours, theirs = socket.socketpair()
    channel = FrameSocket(ours)
    with ThreadPoolExecutor(1) as pool, Connection(theirs.detach()) as connection:
        peer = pool.submit(library, connection, b"another key")
        with pytest.raises(AuthenticationError):
            shake(channel, Handshake(KEY, accepting=accepting, random=RANDOM))
        channel.close()
        with pytest.raises((LibraryAuthenticationError, EOFError, OSError)):
            peer.result(PEER_SECONDS_MAX)


def together(one: Handshake, other: Handshake) -> None:
    """Pass frames between two of ours until nobody has more to say."""
    to_other, to_one = one.opening, other.opening
    while to_other or to_one:
        to_one += [reply for frame in to_other for reply in other.feed(frame)]
        to_other = [reply for frame in to_one for reply in one.feed(frame)]
        to_one = []


def test_two_handshakes_authenticate_each_other() -> None:
    one = Handshake(KEY, accepting=True, random=RANDOM)
    other = Handshake(KEY, accepting=False, random=bytes(40))
    together(one, other)
    assert one.done and other.done
    with pytest.raises(AuthenticationError, match="after the end"):
        one.feed(b"more")


def test_two_handshakes_with_different_keys_fail() -> None:
    one = Handshake(KEY, accepting=True, random=RANDOM)
    other = Handshake(b"another", accepting=False, random=bytes(40))
    with pytest.raises(AuthenticationError, match="wrong authkey"):
        together(one, other)
    assert not one.done and not other.done


def test_a_reflected_challenge_is_refused() -> None:
    """The reflection attack: whoever has no key lets us answer our own question."""
    ours = Handshake(KEY, accepting=True, random=RANDOM)
    (challenge,) = ours.opening
    with pytest.raises(AuthenticationError):
        ours.feed(challenge)


@pytest.mark.parametrize(
    "digest", ["md5", "sha256", "sha384"], ids=["the old form", "the new form", "and its cousin"]
)
def test_every_digest_of_multiprocessing_works(digest: str) -> None:
    prefix = b"" if digest == "md5" else b"{%s}" % digest.encode()
    ours = Handshake(KEY, accepting=True, random=RANDOM)
    (challenge,) = ours.opening
    message = challenge.removeprefix(b"#CHALLENGE#")
    answer = prefix + hmac.new(KEY, message, digest).digest()
    assert ours.feed(answer) == [b"#WELCOME#"]
    (reply,) = ours.feed(b"#CHALLENGE#" + prefix + RANDOM)
    assert reply == prefix + hmac.new(KEY, prefix + RANDOM, digest).digest()
    assert ours.feed(b"#WELCOME#") == [] and ours.done


@given(st.booleans(), st.binary(max_size=300), st.sampled_from([b"", b"#CHALLENGE#", b"{sha256}"]))
def test_garbage_is_refused(accepting: bool, garbage: bytes, head: bytes) -> None:
    ours = Handshake(KEY, accepting=accepting, random=RANDOM)
    frame = head + garbage
    if not accepting and frame.startswith(b"#CHALLENGE#"):
        (answer,) = ours.feed(frame)
        assert len(answer) in (16, 5 + 16, 8 + hashlib.sha256().digest_size, 8 + 48)
        frame = b"?" + garbage
    with pytest.raises(AuthenticationError):
        ours.feed(frame)
    assert not ours.done


@pytest.mark.parametrize("size", [0, 39, 41])
def test_a_challenge_needs_random_bytes(size: int) -> None:
    with pytest.raises(ValueError, match="40 random bytes"):
        Handshake(KEY, accepting=True, random=bytes(size))
