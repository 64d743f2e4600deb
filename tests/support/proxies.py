"""The proxies of the guide, as it configures them, in front of a site on this machine."""

from __future__ import annotations

import io
import os
import re
import shutil
import socket
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, redirect_stdout
from pathlib import Path
from urllib.parse import urlsplit

from otp.cli.main import main
from otp.testing import eventually
from tests.support.ports import ports_in_a_row

GUIDE = Path(__file__).parents[2] / "docs/elections/four-communities.md"
SECONDS_MAX = 60.0

NGINX = """
daemon off;
user {user};
pid {folder}/pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path {folder}/body;
    proxy_temp_path {folder}/proxy;
    fastcgi_temp_path {folder}/fastcgi;
    uwsgi_temp_path {folder}/uwsgi;
    scgi_temp_path {folder}/scgi;
{documented}
}}
"""
CADDY = """
{{
    admin off
    skip_install_trust
    auto_https disable_redirects
}}
{documented}
"""


def installed(name: str) -> str | None:
    """Returns the path of `nginx` or `caddy`, if it is there."""
    return shutil.which(name) or shutil.which(name, path="/usr/sbin")


@contextmanager
def proxy_of(url: str, name: str, folder: Path) -> Iterator[str]:
    """Runs `nginx` or `caddy` in front of a site. Returns its address. `folder` is empty."""
    port = ports_in_a_row(1)
    with redirect_stdout(io.StringIO()):
        assert main(["certs", str(folder / "tls"), "--node", "a"]) == 0
    certificate, key = folder / "tls/a.pem", folder / "tls/a.key"
    site = {"127.0.0.1:7480": urlsplit(url).netloc}
    if name == "nginx":
        live = "/etc/letsencrypt/live/mi.example.org"
        names = {f"{live}/fullchain.pem": str(certificate), f"{live}/privkey.pem": str(key)}
        names |= {"mi.example.org": "localhost", "listen 443": f"listen 127.0.0.1:{port}"}
        text = _documented("limit_req_zone", {**site, **names})
        options = _nginx(folder, text)
    else:
        head = f"https://127.0.0.1:{port} {{\n    bind 127.0.0.1\n    tls internal"
        text = _documented("mi.example.org {", {**site, "mi.example.org {": head})
        file = folder / "config"
        file.write_text(CADDY.format(documented=text))
        options = ["run", "--config", str(file), "--adapter", "caddyfile"]
    with _running(name, options, folder, port):
        yield f"https://127.0.0.1:{port}"


@contextmanager
def plain_nginx(url: str, folder: Path) -> Iterator[str]:
    """Runs nginx in front of a site, with all settings as they are. Returns its address."""
    port = ports_in_a_row(1)
    server = f"server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass {url}; }} }}"
    with nginx_with(server, folder, port):
        yield f"http://127.0.0.1:{port}"


def nginx_with(server: str, folder: Path, port: int) -> AbstractContextManager[None]:
    """Runs nginx with this `server` block, which listens on `port`."""
    return _running("nginx", _nginx(folder, server), folder, port)


def _nginx(folder: Path, servers: str) -> list[str]:
    """Writes the configuration. Returns the options of the command."""
    user = Path("/proc/self").owner() if os.getuid() == 0 else "nobody"
    file = folder / "config"
    file.write_text(NGINX.format(user=user, folder=folder, documented=servers))
    return ["-e", "stderr", "-p", str(folder), "-c", str(file)]


@contextmanager
def _running(name: str, options: list[str], folder: Path, port: int) -> Iterator[None]:
    """Runs a proxy. It listens on this port."""
    folders = dict.fromkeys(("HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"), str(folder))
    with (folder / "log").open("wb") as log:
        process = subprocess.Popen(
            [installed(name) or name, *options],
            env={**os.environ, **folders},
            stderr=log,
            stdout=log,
        )

    def listens() -> bool:
        assert process.poll() is None, (folder / "log").read_text()
        socket.create_connection(("127.0.0.1", port)).close()
        return True

    try:
        eventually(listens, within=SECONDS_MAX, ignoring=(OSError,))
        yield
    finally:
        process.terminate()
        process.wait(SECONDS_MAX)


def _documented(begin: str, replaced: Mapping[str, str]) -> str:
    """Returns an example of the guide with other names, ports and certificates."""
    found = re.findall(rf"^```text\n({begin}.*?)^```", GUIDE.read_text(), re.DOTALL | re.MULTILINE)
    (text,) = map(str, found)
    for old, new in replaced.items():
        assert old in text
        text = text.replace(old, new)
    return text
