"""TLS 1.3 between nodes, with a certificate for each node.

A certificate names its nodes as URIs, `otp://NAME`, in subjectAltName; without any, its common name
counts. Import this module only if TLS is used: `ssl` is large.
"""

from __future__ import annotations

import contextlib
import os
import re
import socket
import ssl
import time
from collections.abc import Iterator
from typing import Any
from urllib.parse import quote, unquote

from otp.core.network.certificate_names import NodeNames
from otp.core.network.transport import ProtocolError
from otp.core.protocol.frames import TlsPem
from otp.core.requests import Validity
from otp.core.system.key_files import read_key_file, unusable_file
from otp.core.system.linux import create_memory_file
from otp.core.system.typed_paths import absolute
from otp.core.text import utc_minute

SCHEME = "otp://"
_BLOCK = rb"(?s)-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----"
_NO_CHECK_TIME = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME. `ssl` decodes a certificate only after accepting it."""


class TlsSocket(ssl.SSLSocket):
    """A non-blocking TLS socket that raises the same exceptions as a plain one."""

    def recv(self, buflen: int = 1024, flags: int = 0) -> bytes:
        try:
            return super().recv(buflen, flags)
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError) as error:
            raise BlockingIOError from error
        except ssl.SSLError as error:
            raise ConnectionError(reason(error)) from error

    def send(self, data: object, flags: int = 0) -> int:
        try:
            return super().send(data, flags)  # type: ignore[arg-type]
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError) as error:
            raise BlockingIOError from error
        except ssl.SSLError as error:
            raise ConnectionError(reason(error)) from error


class Tls:
    """Starts handshakes with the certificate of one node. See `NodeNames` for `patterns`."""

    def __init__(self, pem: TlsPem, *, patterns: bool = False) -> None:
        self.patterns = patterns
        self.load(pem)

    def load(self, pem: TlsPem) -> None:
        """Uses these certificates for all further handshakes."""
        self._accepting = _context(pem, ssl.PROTOCOL_TLS_SERVER)
        self._connecting = _context(pem, ssl.PROTOCOL_TLS_CLIENT)

    def begin(self, sock: socket.socket, *, accepting: bool) -> TlsHandshake:
        """Starts a handshake on a connected, non-blocking socket. Raises ProtocolError."""
        context = self._accepting if accepting else self._connecting
        try:
            return TlsHandshake(
                context.wrap_socket(sock, server_side=accepting, do_handshake_on_connect=False),
                patterns=self.patterns,
            )
        except OSError as error:
            sock.close()
            raise ProtocolError(reason(error)) from error


class TlsHandshake:
    """One handshake. `sock` replaces the plain socket; `names` are the nodes of the certificate."""

    def __init__(self, sock: ssl.SSLSocket, *, patterns: bool) -> None:
        self.sock = sock
        self.done = False
        self.names = NodeNames()
        self._patterns = patterns

    def advance(self) -> bool:
        """Continues. Returns True if the socket must be writable first. Raises ProtocolError."""
        try:
            self.sock.do_handshake()
        except ssl.SSLWantReadError:
            return False
        except ssl.SSLWantWriteError:
            return True
        except OSError as error:
            raise ProtocolError(reason(error)) from error
        self.done = True
        self.names = names_in(self.sock.getpeercert() or {}, patterns=self._patterns)
        return False


def reason(error: OSError) -> str:
    """Describes why a handshake failed."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"TLS: certificate refused: {error.verify_message}"
    if isinstance(error, ssl.SSLError) and error.reason:
        return f"TLS: {error.reason.lower().replace('_', ' ')}"
    # An error of the network must not send people to their certificates.
    prefix = "TLS: " if isinstance(error, ssl.SSLError) else ""
    return f"{prefix}{error.strerror or error}"


def uri_of(node: str) -> str:
    """Returns the URI of a node in a certificate."""
    return SCHEME + quote(node, safe="*")


def names_in(certificate: object, *, patterns: bool) -> NodeNames:
    """Returns the nodes of a certificate, which `ssl` has decoded."""
    assert isinstance(certificate, dict)
    uris = [value for kind, value in certificate.get("subjectAltName", ()) if kind == "URI"]
    named = [unquote(uri.removeprefix(SCHEME)) for uri in uris if uri.startswith(SCHEME)]
    if named:
        prefixes = frozenset(name.removesuffix("*") for name in named if name.endswith("*"))
        return NodeNames(frozenset(named), prefixes, accepts_patterns=patterns)
    fields = [field for group in certificate.get("subject", ()) for field in group]
    return NodeNames(frozenset(value for key, value in fields if key == "commonName"))


def read_tls_files(cert: str, key: str, ca: str) -> TlsPem:
    """Reads a certificate, its key and its authority. Raises StartError, which names the file."""
    paths = tuple(absolute(os.fspath(path)) for path in (cert, key, ca))
    if not all(map(str.isprintable, paths)):  # a node stores only UTF-8, so it cannot watch these
        paths = ("", "", "")
    return TlsPem(_read_pem(cert), _read_pem(key, secret=True), _read_pem(ca), paths)


def _read_pem(path: str, *, secret: bool = False) -> bytes:
    data = read_key_file(path, secret=secret)
    if b"-----BEGIN " not in data:
        raise unusable_file(path, "it is not a PEM file (-----BEGIN ..)")
    return data


def checked_chain(
    pem: TlsPem, file: str, node: str = "", *, patterns: bool = False
) -> tuple[Validity, ...]:
    """Tests a certificate by a handshake with itself, and returns `chain_of` it.

    Raises StartError for `file` if other nodes would refuse it, or if it is not for `node`.
    """
    chain: tuple[Validity, ...] = ()
    try:
        chain = chain_of(pem)
        names = names_in(_handshake_with_itself(pem, checks_time=True), patterns=patterns)
    except ProtocolError as error:
        problem = _time_problem(chain, time.time())
        raise unusable_file(file, problem or str(error)) from error
    if node and not names.covers(node):
        remedy = names.pattern_advice(node) or (
            f"; it needs the URI {uri_of(node)} among its subject alternative names"
        )
        raise unusable_file(file, f"the certificate is for {names}, not for {node}{remedy}")
    return chain


def _time_problem(chain: tuple[Validity, ...], now: float) -> str:
    for depth, validity in reversed([*enumerate(chain)]):  # an authority must be renewed first
        what = "its authority's certificate" if depth else "the certificate"
        if validity.ends < now:
            command = "otp certs --renew-authority" if depth else "otp certs --renew"
            remedy = f"renew it, for example with `{command}`"
            return f"{what} has expired ({utc_minute(validity.ends)}); {remedy}"
        if now < validity.begins:
            return f"{what} is not yet valid (until {utc_minute(validity.begins)}); check the clock"
    return ""


def chain_of(pem: TlsPem) -> tuple[Validity, ...]:
    """Returns when a certificate is valid, then each of its authorities, even if they have expired.

    Raises ProtocolError if the files do not belong together.
    """
    chain: list[Any] = [_handshake_with_itself(pem, checks_time=False)]
    unused = _authorities_in(pem.cert + pem.ca)
    while (name := chain[-1]["issuer"]) != chain[-1]["subject"]:
        issuers = [block for block, one in unused.items() if one["subject"] == name]
        # During a renewal, several have this name. Only those with the right key count.
        if len(issuers) > 1:
            issuers = [one for one in issuers if _works_without(pem, {*issuers} - {one})]
        if not issuers:
            break
        chain.append(max(map(unused.pop, issuers), key=_preference))
    return tuple(map(_validity, chain))


def _preference(authority: Any) -> tuple[bool, bool, float]:
    """Like OpenSSL, prefers an authority that is valid now, and a root to a cross-signed one."""
    period = _validity(authority)
    is_root = authority["issuer"] == authority["subject"]
    return period.begins <= time.time() <= period.ends, is_root, period.ends


def _validity(certificate: Any) -> Validity:
    return Validity(*(ssl.cert_time_to_seconds(certificate[f]) for f in ("notBefore", "notAfter")))


def _authorities_in(data: bytes) -> dict[bytes, Any]:
    """Decodes the certificates that can sign others, by their PEM blocks."""
    found = {}
    for block in re.findall(_BLOCK, data):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        with contextlib.suppress(ssl.SSLError, ValueError):  # such as a block that is commented out
            context.load_verify_locations(cadata=block.decode("ascii"))
        for certificate in context.get_ca_certs():
            found[block] = certificate
    return found


def _works_without(pem: TlsPem, blocks: set[bytes]) -> bool:
    for block in blocks:
        pem = TlsPem(pem.cert.replace(block, b""), pem.key, pem.ca.replace(block, b""))
    try:
        _handshake_with_itself(pem, checks_time=False)
    except ProtocolError:
        return False
    return True


def _handshake_with_itself(pem: TlsPem, *, checks_time: bool) -> object:
    """Returns a certificate as another node gets it. Raises ProtocolError if it is refused."""
    try:
        tls = Tls(pem)
    except (OSError, ValueError) as error:  # ssl.SSLError is an OSError
        text = error.reason if isinstance(error, ssl.SSLError) else str(error)
        text = text or "a file is incomplete, or not in PEM format"
        raise ProtocolError(
            f"the certificate, its key and the certificate authority do not match ({text})"
        ) from error
    if not checks_time:
        for context in (tls._accepting, tls._connecting):
            context.verify_flags |= _NO_CHECK_TIME
    ours, theirs = socket.socketpair()
    with ours, theirs:
        for sock in (ours, theirs):
            sock.setblocking(False)
        ends = [tls.begin(ours, accepting=True), tls.begin(theirs, accepting=False)]
        try:
            while not all(end.done for end in ends):
                for end in ends[::-1]:
                    end.advance()
            return ends[0].sock.getpeercert()
        finally:
            for end in ends:
                end.sock.close()


def _context(pem: TlsPem, protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False  # certificates name nodes, not hosts
    context.verify_mode = ssl.CERT_REQUIRED
    context.sslsocket_class = TlsSocket
    # OpenSSL skips comments in any encoding, but `ssl` passes on only ASCII.
    context.load_verify_locations(cadata=pem.ca.decode("ascii", "ignore"))
    if protocol == ssl.PROTOCOL_TLS_SERVER:
        context.num_tickets = 0  # no session resumption: each connection checks the certificate
    _load_chain(context, pem)
    return context


def _load_chain(context: ssl.SSLContext, pem: TlsPem) -> None:
    """Loads certificate and key. Fails for a key with a passphrase, instead of asking for it.

    `ssl` accepts only files. Files in memory keep the key off the disk.
    """
    with _memory_file(pem.cert) as cert, _memory_file(pem.key) as key:
        context.load_cert_chain(cert, key, password=b"")


@contextlib.contextmanager
def _memory_file(data: bytes) -> Iterator[str]:
    fd = create_memory_file("otp-tls")
    try:
        os.write(fd, data)
        yield f"/proc/self/fd/{fd}"
    finally:
        os.close(fd)
