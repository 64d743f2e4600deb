"""Authenticates a new connection, by a TLS handshake or by the authkey.

Both sides of a connection run a `ConnectionHandshake`, without blocking. With TLS the certificates
authenticate both nodes. Without TLS both sides prove that they know the authkey.

The authkey alone does not stop a relay: a local user who listens on the port of a stopped node gets
challenges answered, and can use the answers elsewhere. So on loopback, the program at the other end
must also belong to the same user, or to root.

The handshake by authkey is that of `multiprocessing.connection`, whose `Client` can connect, too.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
from collections.abc import Callable, Generator
from typing import TYPE_CHECKING

from otp.core.loop.reactor import Reactor, Timer
from otp.core.network.certificate_names import NodeNames
from otp.core.network.transport import FRAME_BYTES_MAX, FrameSocket, ProtocolError

if TYPE_CHECKING:  # `ssl` is loaded only by nodes with certificates
    from otp.core.network.node_tls import Tls, TlsHandshake

HANDSHAKE_SECONDS_MAX = 2.0
"""Time for each step of a handshake, after which the connection is closed. A distant node needs up
to four round trips for all steps."""
STEPS_MAX = 8
"""Steps that get a time of their own. A peer that sends byte after byte gains no more."""
TIMED_OUT = f"no handshake within {HANDSHAKE_SECONDS_MAX:g} s"
HANDSHAKE_FRAME_BYTES_MAX = 256
"""The longest frame of a handshake, as in `multiprocessing.connection`."""

# ---------------------------------------------------------------- the authkey


class AuthenticationError(ProtocolError):
    """The other side has a different authkey, or does not follow the handshake."""


_CHALLENGE, _WELCOME = b"#CHALLENGE#", b"#WELCOME#"
REJECTED = b"#FAILURE#"
"""Sent after a failed handshake, before the connection is closed."""
_DIGESTS = {b"{md5}": "md5", b"{sha256}": "sha256", b"{sha384}": "sha384"}
_RANDOM_BYTES = 40
_MD5_BYTES = 16

Steps = Generator[list[bytes], bytes, list[bytes]]
"""Yields the frames to send, and gets the next one that was received."""


class Handshake:
    """The handshake by authkey without I/O: frames in, frames out.

    Both sides prove that they have the authkey, by HMAC of a random challenge. The accepting side
    sends the first one. Python before 3.12 uses MD5 without a prefix, later versions `{sha256}`.
    """

    def __init__(self, authkey: bytes, *, accepting: bool, random: bytes) -> None:
        if len(random) != _RANDOM_BYTES:
            raise ValueError(f"a challenge has {_RANDOM_BYTES} random bytes, got {len(random)}")
        self._key = authkey
        self._challenge = b"{sha256}" + random
        self._steps = self._accept() if accepting else self._connect()
        self.opening = next(self._steps)
        """The frames to send first."""
        self.done = False

    def feed(self, frame: bytes) -> list[bytes]:
        """Takes one frame and returns the reply. Sets `done`. Raises AuthenticationError."""
        try:
            return self._steps.send(frame)
        except StopIteration as end:
            if end.value is None:  # the handshake was done before this frame, or had failed
                raise AuthenticationError("a frame after the end of the handshake") from None
            self.done = True
            return list(end.value)

    def _accept(self) -> Steps:
        self._verify((yield [_CHALLENGE + self._challenge]))
        answer = self._answer((yield [_WELCOME]))
        _check_welcome((yield [answer]))
        return []

    def _connect(self) -> Steps:
        answer = self._answer((yield []))
        _check_welcome((yield [answer]))
        self._verify((yield [_CHALLENGE + self._challenge]))
        return [_WELCOME]

    def _answer(self, frame: bytes) -> bytes:
        """Answers the challenge of the other side."""
        import hmac  # loads OpenSSL, which workers do not need

        if not frame.startswith(_CHALLENGE):
            raise AuthenticationError(
                "no challenge received; check that the port belongs to a node"
            )
        challenge = frame.removeprefix(_CHALLENGE)
        for prefix, name in _DIGESTS.items():
            if challenge.startswith(prefix):
                return prefix + hmac.new(self._key, challenge, name).digest()
        return hmac.new(self._key, challenge, "md5").digest()

    def _verify(self, answer: bytes) -> None:
        """Checks the answer to our own challenge."""
        import hmac

        prefix, digest = b"", "md5"
        if len(answer) != _MD5_BYTES:
            prefix = answer[: answer.find(b"}") + 1]
            if prefix not in _DIGESTS:
                raise AuthenticationError("wrong authkey")
            digest = _DIGESTS[prefix]
        expected = prefix + hmac.new(self._key, self._challenge, digest).digest()
        if not hmac.compare_digest(expected, answer):
            raise AuthenticationError("wrong authkey")


def _check_welcome(frame: bytes) -> None:
    if frame != _WELCOME:
        raise AuthenticationError(
            "the other side refused the authkey; use the same key on all nodes"
        )


# ---------------------------------------------------------------- the user at the other end

_SOCK_DIAG, _GET_SOCKET, _REQUEST = 4, 20, 1
"""Constants of Linux: NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST."""
_ESTABLISHED = 1
_ANY = 0xFFFF_FFFF
_QUERY = struct.Struct("=IHHII4BI")
_ENDS = struct.Struct("!HH16s16s")
_REPLY = struct.Struct("=4xH10x B B 2x 48x 12x I I")
"""From `struct nlmsghdr` and `struct inet_diag_msg`: type, family, state, user id, inode."""


def check_other_user(sock: socket.socket) -> None:
    """Raises AuthenticationError if another user is at the other end of a loopback connection.

    The other end must have sent data: until it accepts the connection, it has no user.
    """
    try:
        ours, theirs = sock.getsockname()[:2], sock.getpeername()[:2]
        if not (is_loopback(ours[0]) or is_loopback(theirs[0])):
            return
        uid = _socket_uid(sock.family, theirs, ours)
    except OSError as error:
        raise AuthenticationError(
            f"cannot identify the user at the other end ({error.strerror}); use `tls:`"
        ) from error
    if uid not in (os.getuid(), 0):
        raise AuthenticationError(
            f"user {uid} is at the other end, not user {os.getuid()}; "
            "start both as the same user, or use `tls:`"
        )


def is_loopback(ip_address: str) -> bool:
    """Returns whether packets to this address never leave the machine."""
    return ip_address == "::1" or ip_address.removeprefix("::ffff:").startswith("127.")


def _socket_uid(family: int, local: tuple[str, int], remote: tuple[str, int]) -> int:
    """Returns the user id of a connected TCP socket of this machine. Raises OSError.

    /proc/net/tcp has the same data, but the kernel needs milliseconds to write it.
    """
    addresses = (socket.inet_pton(family, host) for host, _ in (local, remote))
    ends = _ENDS.pack(local[1], remote[1], *addresses) + struct.pack("=3I", 0, _ANY, _ANY)
    size = _QUERY.size + len(ends)
    query = _QUERY.pack(
        size, _GET_SOCKET, _REQUEST, 0, 0, family, socket.IPPROTO_TCP, 0, 0, 1 << _ESTABLISHED
    )
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _SOCK_DIAG) as kernel:
        kernel.send(query + ends)
        reply = kernel.recv(4096, socket.MSG_DONTWAIT)
    if len(reply) >= _REPLY.size:
        kind, _, state, uid, inode = _REPLY.unpack_from(reply)
        if kind == _GET_SOCKET and state == _ESTABLISHED and inode:  # no inode: it was closed
            return int(uid)
    raise OSError(errno.ENOTCONN, "the kernel knows no such connection")


# ---------------------------------------------------------------- a new connection


class ConnectionHandshake:
    """The handshake on one new connection, which may still be connecting.

    At the end it calls `done(self, problem)` once. If `problem` is empty, `channel` is ready for
    messages, and `certificate_names` are the nodes that the other side's certificate is for (None
    without TLS). Otherwise the connection is closed.
    """

    def __init__(
        self,
        reactor: Reactor,
        sock: socket.socket,
        *,
        authkey: bytes,
        tls: Tls | None,
        accepting: bool,
        done: Callable[[ConnectionHandshake, str], None],
    ) -> None:
        sock.setblocking(False)
        self.certificate_names: NodeNames | None = None
        self.channel = FrameSocket(sock, frame_bytes_max=HANDSHAKE_FRAME_BYTES_MAX)
        self._reactor, self._sock, self._done = reactor, sock, done
        self._tls, self._accepting = tls, accepting
        self._user_checked = False
        self._tls_handshake: TlsHandshake | None = None
        self._authkey_handshake = Handshake(
            authkey, accepting=accepting, random=os.urandom(_RANDOM_BYTES)
        )
        self._timeout = self._start_timer()
        self._steps = 0
        self._finished = False

    def start(self) -> None:
        """Starts the handshake. `done` may be called before this returns."""
        self._reactor.read(self._sock, self._continue)
        if self._tls is None:
            self._attempt(lambda: self._send(self._authkey_handshake.opening))
        elif not self._accepting:
            self._reactor.write(self._sock, self._continue)  # writable when it is connected

    def _continue(self) -> None:
        if self._steps < STEPS_MAX and not self._finished:
            self._steps += 1
            self._timeout.cancel()
            self._timeout = self._start_timer()
        self._attempt(self._advance)

    def _start_timer(self) -> Timer:
        return self._reactor.after(HANDSHAKE_SECONDS_MAX, lambda: self.finish(TIMED_OUT))

    def _advance(self) -> None:
        if self._tls is not None:
            self._advance_tls(self._tls)
            return
        handshake = self._authkey_handshake
        # One frame at a time: further frames may be messages, which the owner of `channel` reads.
        while not handshake.done and (frames := self.channel.receive(1)):
            if not self._user_checked:
                check_other_user(self._sock)
                self._user_checked = True
            self._send(handshake.feed(frames[0]))
        if handshake.done:
            self.finish("")

    def _advance_tls(self, tls: Tls) -> None:
        if self._tls_handshake is None:
            if problem := self._sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                raise EOFError(os.strerror(problem))
            # `begin` closes the socket when it fails, so the event loop must not watch it.
            self._reactor.forget(self._sock)
            self._tls_handshake = tls.begin(self._sock, accepting=self._accepting)
            self._sock = self._tls_handshake.sock
            self.channel = FrameSocket(self._sock, frame_bytes_max=HANDSHAKE_FRAME_BYTES_MAX)
            self._reactor.read(self._sock, self._continue)
        write_blocked = self._tls_handshake.advance()
        self._reactor.write(self._sock, self._continue if write_blocked else None)
        if self._tls_handshake.done:
            self.certificate_names = self._tls_handshake.names
            self.finish("")

    def _send(self, frames: list[bytes]) -> None:
        for frame in frames:
            self.channel.send(frame)
        self.channel.flush()

    def _attempt(self, step: Callable[[], None]) -> None:
        try:
            step()
        except AuthenticationError as error:
            if self._accepting:
                self._attempt(lambda: self._send([REJECTED]))
            self.finish(str(error))
        except (EOFError, ProtocolError) as error:
            self.finish(str(error))

    def finish(self, problem: str) -> None:
        """Ends the handshake, and closes the connection if there is a problem."""
        if self._finished:
            return
        self._finished = True
        self._timeout.cancel()
        self._reactor.forget(self._sock)
        if problem:
            self.channel.close()
        else:
            self.channel.frame_bytes_max = FRAME_BYTES_MAX
        self._done(self, problem)
