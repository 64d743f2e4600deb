"""Creates a certificate authority, and signs TLS certificates for nodes.

For tests and small clusters: everyone who can read ca.key can create nodes. Needs the package
`cryptography` (the extra `certs`).
"""

from __future__ import annotations

import datetime
import ipaddress
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TypeAlias

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from otp.core.errors import OtpError
from otp.core.network.node_tls import uri_of
from otp.core.system.files import make_folder, replacing

AUTHORITY = "ca"
"""The files of the authority are ca.pem and ca.key, so no node can have this name."""
COMMON_NAME_BYTES_MAX = 64
"""Limit of X.509; the full name of the node is in its `otp://` URI."""
BACKDATED = datetime.timedelta(hours=1)
"""Makes new certificates valid on machines whose clock is behind."""
AUTHORITY_DAYS = 3_653
"""Ten years."""
Signer: TypeAlias = tuple[x509.Certificate, ec.EllipticCurvePrivateKey]
"""A certificate and its key."""


def make(
    folder: Path,
    nodes: Sequence[str],
    *,
    days: int,
    hosts: Sequence[str],
    patterns: Sequence[str] = (),
) -> list[Path]:
    """Creates NODE.pem and NODE.key for each node, and ca.pem and ca.key if missing; all 0600.

    Returns the created files. Raises OtpError if one exists; then nothing is created.
    """
    names = [AUTHORITY, *nodes] if not (folder / f"{AUTHORITY}.pem").exists() else list(nodes)
    files = [folder / f"{name}.{kind}" for name in names for kind in ("pem", "key")]
    if taken := [str(file) for file in files if file.exists()]:
        remedy = "remove it first, or extend it with --renew"
        raise OtpError(f"nothing was created: {', '.join(taken)} already exists; {remedy}")
    make_folder(folder, parents_mode=0o777)
    if AUTHORITY in names:
        limits = x509.BasicConstraints(ca=True, path_length=0)
        extensions = [(limits, True), (_usage(signs_certificates=True), True)]
        _write(folder, AUTHORITY, *_new("otp test authority", AUTHORITY_DAYS, extensions))
    authority = _load(folder)
    for node in nodes:
        uris = [x509.UniformResourceIdentifier(uri_of(name)) for name in (node, *patterns)]
        both = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        issuer_key = authority[1].public_key()
        extensions = [
            (x509.SubjectAlternativeName([*uris, *map(_host, hosts)]), False),
            (x509.BasicConstraints(ca=False, path_length=None), True),
            (_usage(signs_certificates=False), True),
            (x509.ExtendedKeyUsage(both), False),
            (x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key), False),
        ]
        common_name = node.encode()[:COMMON_NAME_BYTES_MAX].decode(errors="ignore")
        _write(folder, node, *_new(common_name, days, extensions, authority))
    return files


def renew(folder: Path, days: Mapping[str, int], *, may_shorten: bool = True) -> list[Path]:
    """Makes each NAME.pem valid for so many days from now. Returns the files. Raises OtpError.

    Keys, names and hosts stay, so old and new files work together, in whatever order they arrive.
    """
    authority, key = _load(folder)
    renewed = {}
    for name, count in days.items():
        file = folder / f"{name}.pem"
        old = _issued_by(authority, file)
        left = (old.not_valid_after_utc - datetime.datetime.now(datetime.UTC)).days
        if count < left and not may_shorten:
            problem = f"{file} still lasts {left} days, so {count} would shorten it"
            raise OtpError(f"nothing was renewed: {problem}; leave it out, or use a higher --days")
        # A certificate from another tool may refer to its authority by the serial number.
        serial = old.serial_number if name == AUTHORITY else x509.random_serial_number()
        builder = _valid_for(count).subject_name(old.subject).issuer_name(old.issuer)
        builder = builder.public_key(old.public_key()).serial_number(serial)
        for extension in old.extensions:
            builder = builder.add_extension(extension.value, extension.critical)
        renewed[file] = builder.sign(key, hashes.SHA256())
    for file, certificate in renewed.items():
        try:
            _replace(file.resolve(), certificate.public_bytes(serialization.Encoding.PEM))
        except OSError as error:
            text = f"cannot replace {file}: {error.strerror}"
            raise OtpError(f"{text}; fix the cause and repeat the command") from error
    return list(renewed)


def authority_ends(folder: Path) -> float:
    """Returns when ca.pem expires, in seconds since 1970."""
    return _load(folder)[0].not_valid_after_utc.timestamp()


def _issued_by(authority: x509.Certificate, file: Path) -> x509.Certificate:
    try:
        data = file.read_bytes()
        certificate = x509.load_pem_x509_certificate(data)
        certificate.verify_directly_issued_by(authority)
    except OSError as error:
        problem = f"cannot read {file} ({error.strerror}); to create it, leave out --renew"
    except ValueError, TypeError, InvalidSignature:
        problem = f"{file} is not a certificate of this authority; ask its issuer to renew it"
    else:
        if data.count(b"-----BEGIN ") == 1:
            return certificate
        problem = f"{file} contains more than a certificate; move the rest to another file first"
    raise OtpError(f"nothing was renewed: {problem}")


def _replace(path: Path, data: bytes) -> None:
    """Replaces a file at once, and keeps its owner and mode: a running node may read it."""
    old = path.stat()
    with replacing(path, exclusive=True) as file:
        os.fchown(file.fileno(), old.st_uid, old.st_gid)
        os.fchmod(file.fileno(), old.st_mode & 0o777)
        file.write(data)


def _valid_for(days: int) -> x509.CertificateBuilder:
    now = datetime.datetime.now(datetime.UTC)
    builder = x509.CertificateBuilder().not_valid_before(now - BACKDATED)
    return builder.not_valid_after(now + datetime.timedelta(days=days))


def _load(folder: Path) -> Signer:
    files = [folder / f"{AUTHORITY}.{kind}" for kind in ("pem", "key")]
    try:
        authority = x509.load_pem_x509_certificate(files[0].read_bytes())
        key = serialization.load_pem_private_key(files[1].read_bytes(), None)
    except (OSError, ValueError, TypeError) as error:
        raise OtpError(
            f"{files[0]} and {files[1]} are not a valid certificate authority: {error}"
        ) from error
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise OtpError(f"{files[1]} is not an elliptic curve key; use the tool that created it")
    if key.public_key() != authority.public_key():
        raise OtpError(f"{files[1]} is not the key of {files[0]}; restore the matching file")
    return authority, key


def _new(
    name: str,
    days: int,
    extensions: Sequence[tuple[x509.ExtensionType, bool]],
    authority: Signer | None = None,
) -> Signer:
    """Returns a new certificate and its key. Without an `authority`, it signs itself.

    Each of the `extensions` is critical or not.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    builder = (
        _valid_for(days)
        .subject_name(subject)
        .issuer_name(authority[0].subject if authority else subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )
    for extension, is_critical in extensions:
        builder = builder.add_extension(extension, critical=is_critical)
    return builder.sign(authority[1] if authority else key, hashes.SHA256()), key


def _usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _host(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _write(
    folder: Path, name: str, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey
) -> None:
    plain = serialization.NoEncryption()
    pem, key_format = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    for kind, data in (
        ("pem", certificate.public_bytes(pem)),
        ("key", key.private_bytes(pem, key_format, plain)),
    ):
        # Never overwrite a file that another process has just created.
        with replacing(folder / f"{name}.{kind}", exclusive=True, replace=False) as file:
            file.write(data)
