"""Sends a ping, and runs the command of `alerts`. Each returns its error, or "".

No error may contain the URL: whoever knows it can silence the monitor. Neither needs the disk,
which may be full.
"""

from __future__ import annotations

import os
import select
import signal
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPResponse
from typing import Final, NoReturn

from otp.core.imports.importer import without_python_path
from otp.core.network.client_tls import http_connection, https_connection
from otp.core.system import executables
from otp.core.system.linux import children, create_memory_file, kill_all_below, reaped
from otp.core.text import is_web_url, one_line, without_urls
from otp.core.tree import AlertConfig

PING_SECONDS_MAX: Final = 10.0
URL_BYTES_MAX: Final = 8192
ERROR_BYTES_MAX: Final = 65536
"""How much of the command's stderr is kept. An error shows only the start of it."""
KILL_SECONDS_MAX: Final = 1.0
POLL_SECONDS: Final = 0.02
_UNKNOWN_CHECK: Final = b"OK (not found)"
"""The answer of Healthchecks, with status 200, to an unknown UUID."""
_WRONG_HOST_CODES: Final = (62, 64)
"""OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH."""


class _OutOfTime(BaseException):
    """Not an OSError, which would pass for the failure of one of the host's addresses."""


@contextmanager
def _time_limit(seconds: float) -> Iterator[None]:
    """Raises _OutOfTime. A socket's timeout would not stop a server that answers byte by byte."""

    def expire(*_: object) -> NoReturn:
        raise _OutOfTime

    before = signal.signal(signal.SIGALRM, expire)
    signal.setitimer(signal.ITIMER_REAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    def redirect_request(self, *arguments: object) -> None:
        """A redirect to a login page would look like a success."""


class _Http(urllib.request.HTTPHandler):
    def http_open(self, request: urllib.request.Request) -> HTTPResponse:
        return self.do_open(http_connection, request)  # type: ignore[arg-type]


class _Https(urllib.request.HTTPSHandler):
    def https_open(self, request: urllib.request.Request) -> HTTPResponse:
        return self.do_open(https_connection, request)  # type: ignore[arg-type]


def ping(config: AlertConfig, seconds: float) -> str:
    """Sends one GET request to the monitor. Only for the main thread."""
    try:
        with _time_limit(seconds):
            return _request(config, seconds)
    except _OutOfTime:
        return f"no answer within {seconds:g} s"
    except urllib.error.HTTPError as error:
        error.close()
        return f"HTTP status {error.code}"
    except Exception as error:  # its text may quote the URL
        cause = error.reason if isinstance(error, urllib.error.URLError) else error
        if isinstance(cause, ssl.SSLCertVerificationError):
            return f"{cause.reason}: {_why_refused(cause)}"
        # For TLS, `reason` is a word such as CERTIFICATE_VERIFY_FAILED; `strerror` has the host.
        known = getattr(cause, "reason", None) or getattr(cause, "strerror", None)
        return str(known or type(cause).__name__)


def _why_refused(error: ssl.SSLCertVerificationError) -> str:
    if error.verify_code in _WRONG_HOST_CODES:  # Python's message quotes the host
        return "the certificate is for another host"
    return error.verify_message


def _request(config: AlertConfig, seconds: float) -> str:
    url = config.ping
    if config.ping_file:
        try:
            with open(config.ping_file, "rb") as file:
                url = file.read(URL_BYTES_MAX).decode(errors="replace").strip()
        except OSError as error:
            return f"cannot read {config.ping_file}: {error.strerror}"
        if not is_web_url(url):
            return f"{config.ping_file} must contain only a URL of the form https://HOST/PATH"
    request = urllib.request.Request(url, headers={"User-Agent": "otp"})
    opener = urllib.request.build_opener(_NoRedirects, _Http, _Https)
    with opener.open(request, timeout=seconds) as reply:
        is_unknown = reply.read(len(_UNKNOWN_CHECK)) == _UNKNOWN_CHECK
    return "the monitor has no check with this URL" if is_unknown else ""


class Command:
    """Runs the command, for at most `seconds`. This process must be a subreaper.

    `mail` leaves a process behind that sends the email, so such processes get the same time.
    """

    def __init__(self, words: Sequence[str], seconds: float) -> None:
        self._words = words
        self._seconds = seconds
        self._deadline = 0.0
        self._pipes = ExitStack()  # they stay open for those processes

    def run(self, text: str, variables: Mapping[str, str]) -> str:
        """Runs the command with `text` on its stdin."""
        self.end_leftovers(wait=True)
        self._deadline = time.monotonic() + self._seconds
        try:
            with open(create_memory_file("otp-alert"), "w+b") as stdin:
                stdin.write(text.encode(errors="replace"))
                stdin.seek(0)
                process = subprocess.Popen(
                    self._words,
                    stdin=stdin,
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.PIPE,
                    env={**without_python_path(os.environ), **variables},
                )
        except (OSError, ValueError) as error:  # such as text that the locale cannot encode
            name = self._words[0]
            _, cause = executables.why_failed(error, name, os.environ.get("PATH", os.defpath))
            return without_urls(f"cannot run {name}: {cause}")
        assert process.stderr is not None
        errors = self._errors_of(process, self._pipes.enter_context(process.stderr).fileno())
        if process.returncode is None:
            process.kill()
            with suppress(subprocess.TimeoutExpired):
                process.wait(KILL_SECONDS_MAX)
            self.end_leftovers()
            return f"it was killed after {self._seconds:g} s"
        if not (code := process.returncode):
            return ""
        cause = f"exit code {code}" if code > 0 else f"signal {-code}"
        said = one_line(without_urls(errors.decode(errors="replace")))
        return f"{cause}: {said}" if said else cause

    def _errors_of(self, process: subprocess.Popen[bytes], pipe: int) -> bytes:
        """Reads stderr until the exit or the deadline. The end of the pipe may come much later."""
        errors = b""
        poll = select.poll()
        poll.register(pipe, select.POLLIN)
        while True:
            is_over = process.poll() is not None or time.monotonic() >= self._deadline
            if poll.poll(0 if is_over else 1000 * POLL_SECONDS):
                if not (more := os.read(pipe, ERROR_BYTES_MAX)):
                    poll.unregister(pipe)
                errors += more[: ERROR_BYTES_MAX - len(errors)]
            if is_over:
                return errors

    def end_leftovers(self, *, wait: bool = False) -> None:
        """Kills what the last run has left behind, if its time is up. With `wait`, waits for it."""
        while True:
            list(reaped())
            if not children(os.getpid()) or time.monotonic() >= self._deadline:
                break
            if not wait:
                return
            time.sleep(POLL_SECONDS)
        kill_all_below(KILL_SECONDS_MAX)
        self._pipes.close()
