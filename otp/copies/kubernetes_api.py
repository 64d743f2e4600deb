"""A small client for the Kubernetes API, which acts as the service account of this pod."""

from __future__ import annotations

import os
import random
import re
import ssl
import time
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote

import msgspec

from otp.copies.documents import Json
from otp.copies.records import MAYBE_SAVED, CoordinationError
from otp.copies.store_timeout import StoreTimeout
from otp.core.network.tcp import by_any_address
from otp.core.text import one_line

ACCOUNT_VARIABLE: Final = "OTP_KUBERNETES_ACCOUNT"
"""The environment variable with a folder that replaces `ACCOUNT_FOLDER`."""
ACCOUNT_FOLDER: Final = "/var/run/secrets/kubernetes.io/serviceaccount"
BACKOFF_SHARE_MIN: Final = 0.125
BACKOFF_SHARE_MAX: Final = 2.0
"""The pause after a timeout of the Kubernetes API doubles up to this multiple of the first wait."""
DEAD_SERVERS: Final = 2
"""The wait for a connection grows only after this many timeouts. Each may reach another server."""
CONNECT_SHARE_MAX: Final = 1 / 3
"""The longest wait for a connection, as a share of the longest wait for a reply."""
RETRY_AFTER_SECONDS_MIN: Final = 1
RETRY_AFTER_SECONDS_MAX: Final = 30
"""The longest pause that a Kubernetes API server gets when it throttles requests."""
REPLY_BYTES_MAX: Final = 4 * 1024 * 1024
"""The largest reply of the Kubernetes API that is read."""

_CHECK_SERVER: Final = "check the API server, and that a NetworkPolicy lets this pod reach it"
_CHECK_WRITE: Final = f"{MAYBE_SAVED}; check the API server"
_SLOW_SERVER: Final = "check the API server, and raise `lease` if it is often this slow"
_THROTTLED: Final = (
    "give this pod's requests a higher level in API Priority and Fairness: "
    "see docs/otp/kubernetes.md"
)
_MOUNT_ACCOUNT: Final = "give the pod a service account, with `automountServiceAccountToken: true`"
_QUOTED_CHARS: Final = 300


class _Details(msgspec.Struct, frozen=True):
    name: str = ""


class _Metadata(msgspec.Struct, frozen=True):
    name: str = ""
    resource_version: str = msgspec.field(default="", name="resourceVersion")


class _Summary(msgspec.Struct, frozen=True):
    """The fields that tell an object, or the `Status` of a failure, from a proxy's page."""

    metadata: _Metadata = _Metadata()
    details: _Details = _Details()
    message: str = ""


class _Reply(NamedTuple):
    status: int
    reason: str
    retry_after: str
    body: bytes


class KubernetesObject:
    """The object `name` in this pod's namespace. Its methods can raise `CoordinationError`.

    `timeout` limits each wait for the server; a number never grows. After a timeout, and while the
    server throttles, the methods fail at once for a while: the caller stays responsive, and the
    server gets a rest.
    """

    def __init__(
        self, api_version: str, resource: str, name: str, timeout: StoreTimeout | float
    ) -> None:
        if not isinstance(timeout, StoreTimeout):
            timeout = StoreTimeout(timeout, timeout)
        self._api_version = api_version
        self._resource = resource
        self._name = name
        self._timeout = timeout
        self._reply_seconds = timeout.first  # the wait of the last request
        # A dead or frozen server completes no TLS handshake. A slow one does, and then keeps quiet.
        self._connect_timeout = StoreTimeout(
            timeout.first, CONNECT_SHARE_MAX * timeout.limit, dead_servers=DEAD_SERVERS
        )
        self._account = Path(os.environ.get(ACCOUNT_VARIABLE) or ACCOUNT_FOLDER)
        self._connection: HTTPSConnection | None = None
        self._backoff_share = BACKOFF_SHARE_MIN
        self._saved: Json | None = None
        self._paused_until = 0.0
        self._pause_cause = ("", "")

    def get(self) -> Json | None:
        """Returns the object, or None. Without a `resourceVersion`, a GET is a consistent read."""
        return self._request("GET", None, HTTPStatus.NOT_FOUND)

    def create(self, content: Json) -> bool:
        """Returns False if the object exists."""
        return self._save("POST", content, HTTPStatus.CONFLICT)

    def replace(self, content: Json) -> bool:
        """Saves an edited result of `get`. Returns False if it was changed or deleted since.

        Keep all its metadata. `resourceVersion` makes this a compare-and-swap, and without `uid`,
        the server would create a deleted Lease again.
        """
        return self._save("PUT", content, HTTPStatus.CONFLICT, HTTPStatus.NOT_FOUND)

    def take_saved(self) -> Json | None:
        """Returns the result of the last write once, if that succeeded. `replace` accepts it."""
        saved = self._saved
        self._saved = None
        return saved

    def close(self) -> None:
        """Closes the connection. The next request opens another."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def error(self, problem: str, remedy: str) -> CoordinationError:
        """Returns an error that names the object as `kubectl` accepts it."""
        return CoordinationError(f"{self._resource}/{self._name}", problem, remedy)

    def _save(self, method: str, content: Json, *expected: HTTPStatus) -> bool:
        self._saved = self._request(method, content, *expected)
        return self._saved is not None

    def _request(self, method: str, content: Json | None, *expected: HTTPStatus) -> Json | None:
        """Returns the object, or None for an `expected` failure."""
        reply = self._send_unthrottled(method, content)
        try:
            summary = msgspec.json.decode(reply.body, type=_Summary)
        except msgspec.MsgspecError, UnicodeError:
            summary = _Summary()
        # Only a reply that names the object counts: the 404 of a proxy is not an empty store.
        is_object = summary.metadata.name == self._name and summary.metadata.resource_version
        if reply.status in (HTTPStatus.OK, HTTPStatus.CREATED) and is_object:
            return msgspec.json.decode(reply.body, type=Json)
        if reply.status in expected and summary.details.name == self._name:
            return None
        raise self._refusal(reply, summary.message, is_write=content is not None)

    def _refusal(self, reply: _Reply, message: str, *, is_write: bool) -> CoordinationError:
        text = one_line(message or reply.reason)[:_QUOTED_CHARS]
        problem = f"the API server answered {reply.status}: {text}"
        if reply.status == HTTPStatus.UNAUTHORIZED:
            problem = f"the API server does not accept the token in {self._account}"
            remedy = "a token ends when its pod or service account is deleted, so replace this pod"
        elif reply.status == HTTPStatus.FORBIDDEN and " cannot " in message:  # not a quota
            remedy = (
                "bind the pod's service account to a Role that allows get, create and update on "
                f"{self._resource}"
            )
        elif HTTPStatus.BAD_REQUEST <= reply.status < HTTPStatus.INTERNAL_SERVER_ERROR:
            remedy = "check the pod's namespace, with its quotas and policies"
        else:
            self.close()  # a new connection may reach another API server
            remedy = _CHECK_WRITE if is_write else _CHECK_SERVER
        return self.error(problem, remedy)

    def _send_unthrottled(self, method: str, content: Json | None) -> _Reply:
        """A throttled request had no effect, so even a write is sent again."""
        give_up_at = time.monotonic() + self._timeout.first
        while time.monotonic() >= self._paused_until:
            reply = self._send(method, content)
            if reply.status != HTTPStatus.TOO_MANY_REQUESTS:
                return reply
            problem = "the API server is overloaded, and throttles requests (429)"
            seconds = self._pause(_retry_seconds(reply.retry_after), problem, _THROTTLED)
            if self._paused_until > give_up_at:
                break
            time.sleep(seconds)
        raise self.error(*self._pause_cause)

    def _send(self, method: str, content: Json | None) -> _Reply:
        # The kubelet replaces the token while the pod runs, so it is read for each request.
        is_reused = self._connection is not None
        connection = self._connection or self._new_connection()
        headers = {
            "Authorization": f"Bearer {self._read_account('token')}",
            "Accept": "application/json",
            "Content-Type": "application/json",
            "User-Agent": "otp",
        }
        namespace = quote(self._read_account("namespace"), safe="")
        url = f"/apis/{self._api_version}/namespaces/{namespace}/{self._resource}"
        if method != "POST":
            url += f"/{self._name}"
        body = None if content is None else msgspec.json.encode(content)

        if connection.sock is None:
            self._connect(connection)
        self._connection = connection
        sent_at = time.monotonic()
        self._reply_seconds = self._timeout.seconds_from(sent_at)
        connection.sock.settimeout(self._reply_seconds)
        try:
            connection.request(method, url, body, headers)
            with connection.getresponse() as response:
                retry_after = response.getheader("Retry-After", "")
                received = response.read(REPLY_BYTES_MAX)
                if response.length or len(received) == REPLY_BYTES_MAX:
                    raise HTTPException("the reply is incomplete or too large")
        except (OSError, HTTPException) as error:
            self.close()
            # The server closes idle connections. A write is never repeated: if the first one was
            # saved, the second would conflict with it, and the caller would apply its change twice.
            if is_reused and content is None and not isinstance(error, TimeoutError):
                return self._send(method, content)
            failure = self._no_reply(connection, error, is_write=content is not None)
            if isinstance(error, TimeoutError):
                self._timeout.expired(sent_at, time.monotonic())
            raise failure from error

        self._timeout.replied(time.monotonic() - sent_at)
        self._backoff_share = BACKOFF_SHARE_MIN
        return _Reply(response.status, response.reason, retry_after, received)

    def _connect(self, connection: HTTPSConnection) -> None:
        connection.timeout = self._connect_timeout.seconds
        begun_at = time.monotonic()
        try:
            connection.connect()
        except OSError as error:
            connection.close()
            self.close()
            failure = self._no_connection(connection, error)
            if isinstance(error, TimeoutError):
                self._connect_timeout.expired(begun_at, time.monotonic())
            raise failure from error
        self._connect_timeout.replied(time.monotonic() - begun_at)

    def _no_connection(self, connection: HTTPSConnection, error: OSError) -> CoordinationError:
        server = _server(connection)
        if isinstance(error, ssl.SSLCertVerificationError):
            problem = f"cannot verify the certificate of {server} ({error.verify_message})"
            return self.error(problem, f"check {self._account / 'ca.crt'}")
        if not isinstance(error, TimeoutError):
            return self._no_reply(connection, error, is_write=False)

        problem = f"no reply from {server}, within {self._connect_timeout.seconds:.4g} s"
        self._back_off(problem, _CHECK_SERVER)
        return self.error(problem, _CHECK_SERVER)

    def _no_reply(
        self, connection: HTTPSConnection, error: Exception, *, is_write: bool
    ) -> CoordinationError:
        server = _server(connection)
        if not isinstance(error, TimeoutError):
            problem = f"no reply from {server} ({one_line(str(error))[:_QUOTED_CHARS]})"
            return self.error(problem, _CHECK_WRITE if is_write else _CHECK_SERVER)

        problem = f"{server}, is slow or has stopped: no reply within {self._reply_seconds:.4g} s"
        self._back_off(problem, _SLOW_SERVER)
        return self.error(problem, f"{MAYBE_SAVED}; {_SLOW_SERVER}" if is_write else _SLOW_SERVER)

    def _back_off(self, problem: str, remedy: str) -> None:
        """Each new connection costs a slow server a TLS handshake, from all pods at once."""
        seconds = self._backoff_share * self._timeout.first * random.uniform(0.5, 1)
        self._pause(seconds, problem, remedy)
        self._backoff_share = min(2 * self._backoff_share, BACKOFF_SHARE_MAX)

    def _pause(self, wanted: float, problem: str, remedy: str) -> float:
        """Returns the length of the pause. Its minimum protects the server near a deadline."""
        now = time.monotonic()
        shortest = min(wanted, BACKOFF_SHARE_MIN * self._timeout.first)
        seconds = max(self._timeout.pause(wanted, now), shortest)
        self._paused_until = now + seconds
        self._pause_cause = (problem, remedy)
        return seconds

    def _new_connection(self) -> HTTPSConnection:
        host = os.environ.get("KUBERNETES_SERVICE_HOST", "").strip("[]")
        port = os.environ.get("KUBERNETES_SERVICE_PORT", "")
        if not re.fullmatch(r"[\w.:-]+ \d{1,5}", f"{host} {port}", re.ASCII):
            raise self.error(
                "KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT name no API server",
                "run this node in a pod, or replace `kubernetes` by `etcd` or `records_file`",
            )
        self._read_account("token")  # without the folder, this is the clearest error
        # From Python 3.13 on, `create_default_context` refuses the authorities of older clusters.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        authority = self._account / "ca.crt"
        try:
            context.load_verify_locations(authority)
        except OSError as error:
            problem = f"cannot use {authority} ({error.strerror})"
            raise self.error(problem, _MOUNT_ACCOUNT) from error
        # With the port apart, an IPv6 address needs no brackets.
        return by_any_address(HTTPSConnection(host, int(port), context=context))

    def _read_account(self, name: str) -> str:
        path = self._account / name
        try:
            content = path.read_bytes().strip()
        except OSError as error:
            raise self.error(f"cannot read {path} ({error.strerror})", _MOUNT_ACCOUNT) from error
        if not re.fullmatch(rb"[!-~]+", content):
            raise self.error(f"{path} does not contain a {name}", _MOUNT_ACCOUNT)
        return content.decode()


def _server(connection: HTTPSConnection) -> str:
    return f"the API server at {connection.host}, port {connection.port}"


def _retry_seconds(retry_after: str) -> int:
    """Reads the header `Retry-After`, in which the API server sends whole seconds."""
    try:
        return min(max(int(retry_after), RETRY_AFTER_SECONDS_MIN), RETRY_AFTER_SECONDS_MAX)
    except ValueError:
        return RETRY_AFTER_SECONDS_MIN
