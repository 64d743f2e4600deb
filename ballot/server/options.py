"""Converts the options of `ballot serve` into the configuration of its node."""

from __future__ import annotations

import re
import unicodedata
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

import msgspec

from ballot.authorization import TOKEN_NAME
from ballot.cluster.growth import SERVER_LOGS
from ballot.cluster.node import ClusterError, SiteOptions
from ballot.cluster.topology import LOOPBACK, parse_node

NAME_LETTERS_MAX: Final = 100
CODE_LETTERS_MAX: Final = 8
PORT_MIN, PORT_MAX = 1, 65_534
"""The node listens on the port after that of the site."""
PLACES: Final = {
    "disk_dir": ".",
    "memory_dir": SERVER_LOGS,
    "records_file": "records.sqlite",
    "token_file": TOKEN_NAME,
    "authkey_file": "authkey",
}
"""The paths of a new server, and of a restored one: others could lead into the old folder."""
_CODE: Final = re.compile(r"[A-Z][A-Z0-9]{1,7}")
_HOST: Final = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*")
_EXAMPLE: Final = "https://vote.club.example"

Fields = dict[str, Any]
"""The content of a node's file, as it is written there."""


class ServerOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options that were given. The others are None, and stay as they were saved."""

    url: str | None = None
    name: str | None = None
    code: str | None = None
    port: int | None = None
    list_votes: bool | None = None


class PublicAddress(NamedTuple):
    """An address as browsers send it. `port` is None for the usual one."""

    scheme: str
    host: str
    port: int | None

    @property
    def authority(self) -> str:
        """The host with its port."""
        return self.host if self.port is None else f"{self.host}:{self.port}"

    @property
    def needs_proxy(self) -> bool:
        """False if browsers on this machine talk to the site itself."""
        return self.scheme == "https"


def public_address(url: str) -> PublicAddress:
    """Reads the value of `--url`. Raises ClusterError."""
    try:
        parts = urlsplit(url.strip())
        # Not `hostname`: Python lowercases a final Σ to another letter than browsers do.
        host = _ascii_host(parts.netloc.rpartition("@")[2].partition(":")[0])
        port = parts.port
        if parts.scheme not in ("http", "https") or not _HOST.fullmatch(host) or port == 0:
            raise ValueError
    except ValueError:
        raise ClusterError(
            f"--url {url!r} is not a valid web address; use one such as {_EXAMPLE}"
        ) from None
    if parts.path.strip("/") or parts.query or parts.fragment or "@" in parts.netloc:
        raise ClusterError(
            f"--url {url!r} contains more than a host name, but the site cannot be served under a "
            f"path; give it its own host name, such as {_EXAMPLE}"
        )
    if parts.scheme == "http" and host not in LOOPBACK:
        raise ClusterError(
            f"--url {url!r} would send links and ballots unencrypted; use https://{host}"
        )
    return PublicAddress(parts.scheme, host, port)


def _ascii_host(host: str) -> str:
    """Encodes a host name as browsers do (UTS 46). Raises ValueError.

    Python's own codec turns ß into ss, which is another domain. `idna.encode` refuses names that
    browsers accept, such as those with symbols.
    """
    import idna  # other commands do not need its tables

    labels = []
    for label in idna.uts46_remap(host, std3_rules=False).split("."):
        if label.isascii():
            labels.append(label)
            continue
        idna.check_bidi(label)
        idna.check_initial_combiner(label)
        joiners = [at for at, letter in enumerate(label) if letter in "\u200c\u200d"]
        if label.startswith("xn--") or not all(idna.valid_contextj(label, at) for at in joiners):
            raise ValueError(label)
        labels.append(f"xn--{label.encode('punycode').decode()}")
    if not all(map(idna.valid_label_length, labels)):
        raise ValueError(host)
    return ".".join(labels)


def code_of(name: str) -> str:
    """Returns the short name in the addresses of votes, such as LINDENHO. Raises ClusterError."""
    plain = unicodedata.normalize("NFKD", name.upper())
    words = [re.sub("[^A-Z]", "", word) for word in plain.split()]
    for letters in (*words[:1], "".join(words)):
        if _CODE.fullmatch(code := letters[:CODE_LETTERS_MAX]):
            return code
    raise ClusterError(
        f"--name {name!r} has too few Latin letters to use in the web addresses of votes; keep it, "
        "and add a short name such as --code CLUB"
    )


def _checked_name(text: str) -> str:
    name = " ".join(text.split())
    is_text = all(unicodedata.category(letter) not in ("Cc", "Cs") for letter in name)
    if not (is_text and 0 < len(name) <= NAME_LETTERS_MAX):
        raise ClusterError(
            f"--name must be 1 to {NAME_LETTERS_MAX} characters long, such as 'Chess club'"
        )
    return name


def first_fields(options: ServerOptions) -> Fields:
    """Returns the file of a new server. Raises ClusterError."""
    if options.url is None or options.name is None:
        raise ClusterError(
            f"--url and --name are required the first time, for example --url {_EXAMPLE} --name "
            "'Chess club'"
        )
    name = _checked_name(options.name)
    code = code_of(name) if options.code is None else options.code.upper()
    if not _CODE.fullmatch(code):
        raise ClusterError(
            f"--code {options.code!r} must be 2 to 8 letters (A to Z) or digits, starting with a "
            "letter"
        )
    port = SiteOptions().port
    fields = {
        "name": f"{code}-A-1",
        "listen": f"127.0.0.1:{port + 1}",
        "copies": 1,
        "sleep_after": 0,
        **PLACES,
        "web": {"port": port, "local": {code: f"http://127.0.0.1:{port}"}, "list_votes": False},
    }
    return changed_fields(fields, options)


def changed_fields(saved: Fields, options: ServerOptions) -> Fields:
    """Returns the file with these options. All else in it stays. Raises ClusterError."""
    code, port = parse_node(saved["name"]).data_centre, options.port
    if options.code is not None and options.code.upper() != code:
        raise ClusterError(
            f"--code cannot be changed: the web addresses of all votes contain {code}"
        )
    web, more = {**(saved.get("web") or {})}, {}
    if options.name is not None:
        web["name"] = literal(_checked_name(options.name))
    if options.list_votes is not None:
        web["list_votes"] = options.list_votes
    if options.url is not None:
        address = public_address(options.url)
        web["public_name"] = address.host
        web["sites"] = {**web.get("sites", {}), code: f"{address.scheme}://{address.authority}"}
        if port is None and not address.needs_proxy:
            port = address.port or 80
    if port is not None and port != web.get("port"):
        if not PORT_MIN <= port <= PORT_MAX:
            raise ClusterError(f"port {port} is not between {PORT_MIN} and {PORT_MAX}")
        web |= {"port": port, "local": {**web.get("local", {}), code: f"http://127.0.0.1:{port}"}}
        if saved.get("copies") == 1:  # else other nodes know the address
            more["listen"] = f"127.0.0.1:{port + 1}"
    return {**saved, **more, "web": web}


def literal(text: str) -> str:
    """Returns a text for a node's file, where `${NAME}` would be an environment variable."""
    return text.replace("${", "$${")


def caddy_lines(address: PublicAddress, port: int) -> list[str]:
    """Returns the block of a Caddyfile that gets a certificate, and makes the site public."""
    return [f"{address.authority} {{", f"\treverse_proxy 127.0.0.1:{port}", "}"]
