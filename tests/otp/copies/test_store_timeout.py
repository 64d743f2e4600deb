"""The wait for a record store, and the clients that follow it. No test here waits for a timeout."""

import io
from contextlib import closing, nullcontext, suppress
from http.client import HTTPResponse
from types import SimpleNamespace

import pytest

from otp.cluster import store as board_store
from otp.cluster.rule import KILL, STOP
from otp.cluster.store import BoardStore
from otp.cluster.turns import RENEW
from otp.copies import kubernetes_api
from otp.copies.coordination import open_records
from otp.copies.records import MAYBE_SAVED, CoordinationError
from otp.copies.store_timeout import RECENT_REQUESTS, StoreTimeout
from otp.core.tree import ClusterConfig
from otp.spec.etcd import EtcdOptions
from tests.support.kubernetes_proxy import ClientClock

LEASE = 15.0
LEASE_NAME = "otp-prod-shop-cluster-8a0ac9a5"
FOR_EVER = 1e9


def waits_of_timeouts(timeout, count):
    waits = []
    for now in range(count):
        waits.append(timeout.seconds)
        timeout.expired(now, now + 1)
    return waits


def test_the_wait_doubles_up_to_its_limit_once_dead_servers_cannot_explain_it():
    assert waits_of_timeouts(StoreTimeout(1, 5), 5) == [1, 2, 4, 5, 5]
    assert waits_of_timeouts(StoreTimeout(1, 5, dead_servers=2), 5) == [1, 1, 1, 2, 4]


def test_requests_that_wait_together_for_a_dead_server_count_as_one():
    timeout = StoreTimeout(1, 5, dead_servers=1)
    for sent_at in (0.1, 0.2, 0.3):
        timeout.expired(sent_at, sent_at + 1)
    assert timeout.seconds == 1
    timeout.expired(1.1, 2.1)
    assert timeout.seconds == 2


def test_a_few_fast_replies_do_not_shorten_the_wait():
    timeout = StoreTimeout(1, 10)
    timeout.replied(0.75)
    for _ in range(RECENT_REQUESTS):
        assert timeout.seconds == 1.5
        timeout.replied(0.01)
    assert timeout.seconds == 1


class Api:
    """Replaces the connection to an API server. All its delays pass on `clock`."""

    host = "api"
    port = 443

    def __init__(self):
        self.clock = ClientClock()
        self.sock = None
        self.timeout = 0.0
        self.handshake = 0.0
        self.delays = {}
        self.retry_after = []
        self.expired = []

    def _wait(self, seconds):
        self.clock.sleep(min(seconds, self.timeout))
        if seconds > self.timeout:
            self.expired.append(self.timeout)
            raise TimeoutError

    def connect(self):
        self._wait(self.handshake)
        self.sock = SimpleNamespace(settimeout=lambda seconds: setattr(self, "timeout", seconds))

    def close(self):
        self.sock = None

    def request(self, method, *_):
        self._wait(self.delays.get(method, 0))

    def getresponse(self):
        head = "200 OK"
        if self.retry_after:
            head = f"429 Busy\r\nRetry-After: {self.retry_after.pop()}"
        body = f'{{"metadata": {{"name": "{LEASE_NAME}", "resourceVersion": "1"}}}}'
        text = f"HTTP/1.1 {head}\r\nContent-Length: {len(body)}\r\n\r\n{body}"
        response = HTTPResponse(SimpleNamespace(makefile=lambda _: io.BytesIO(text.encode())))
        response.begin()
        return response


@pytest.fixture
def api(monkeypatch):
    api = Api()
    monkeypatch.setattr(kubernetes_api, "time", api.clock)
    monkeypatch.setattr(board_store, "time", api.clock)
    monkeypatch.setattr(kubernetes_api.random, "uniform", max)
    monkeypatch.setattr(kubernetes_api.KubernetesObject, "_new_connection", lambda _: api)
    monkeypatch.setattr(kubernetes_api.KubernetesObject, "_read_account", lambda *_: "x")
    return api


@pytest.fixture
def board(api):
    config = ClusterConfig(kubernetes="prod", lease=LEASE)
    with closing(BoardStore(config, "shop", while_locked=nullcontext)) as board:
        yield board


def renew(api, board):
    """Tries as a lease holder does. Returns the time from which the new lease counts."""
    proposals = []

    def propose(old):
        proposals.append(api.clock.now)
        return old

    for _ in range(1000):
        with suppress(CoordinationError):
            board.change(propose)
            return proposals[-1]
        api.clock.sleep(0.025 * LEASE)
    pytest.fail("no renewal succeeded")


def failure(board):
    with pytest.raises(CoordinationError) as raised:
        board.change(lambda old: old)
    return str(raised.value)


def failures(api, board, count):
    for _ in range(count):
        api.clock.sleep(LEASE)
        text = failure(board)
    return text


@pytest.mark.parametrize("methods", [["GET"], ["PUT"], ["GET", "PUT"]])
def test_a_pod_keeps_its_lease_beside_a_slow_api_server(api, board, methods):
    renewed_at = renew(api, board)
    api.delays = dict.fromkeys(methods, 2.2)
    for _ in range(30):
        deadline = renewed_at + STOP * LEASE
        api.clock.sleep(RENEW * LEASE)
        renewed_at = renew(api, board)
        assert api.clock.now < deadline
    assert api.expired == [1.875]


@pytest.mark.parametrize("outage", [0.3, 0.45, 0.6])
def test_a_grown_wait_does_not_outlast_the_lease_when_requests_get_lost(api, board, outage):
    def request(*_):
        if api.clock.now < renewed_at + outage * LEASE:
            api._wait(FOR_EVER)

    renewed_at = renew(api, board)
    api.clock.sleep(RENEW * LEASE)
    api.request = request
    assert renew(api, board) < renewed_at + KILL * LEASE


def test_near_the_deadline_a_wait_is_only_as_long_as_replies_have_needed():
    timeout = StoreTimeout(1, 8)
    timeout.deadline = 10
    timeout.replied(0.75)
    assert waits_of_timeouts(timeout, 2) == [1.5, 3]
    assert [timeout.seconds_from(now) for now in (3, 5, 10)] == [6, 1.5, 6]


def test_a_pod_waits_longer_while_it_has_no_lease_to_lose(api, board):
    api.delays = {"GET": FOR_EVER}
    text = failures(api, board, 5)
    assert api.expired == [1.875, 3.75, 7.5, 15, 15]
    assert "slow" in text
    assert "`lease`" in text
    assert "NetworkPolicy" not in text

    api.delays = {}
    renew(api, board)
    api.delays = {"PUT": FOR_EVER}
    assert MAYBE_SAVED in failures(api, board, 1)
    assert api.expired[-1] == 5


def test_a_server_without_a_handshake_is_left_quickly_but_a_slow_one_is_reached(api, board):
    api.handshake = FOR_EVER
    assert "NetworkPolicy" in failures(api, board, 5)
    assert api.expired == [1.875, 1.875, 1.875, 3.75, 5]
    api.handshake = 3
    renew(api, board)


@pytest.mark.parametrize("throttled", [1, 2, 3, 4])
def test_a_throttled_holder_tries_again_before_its_deadline(api, board, throttled):
    deadline = renew(api, board) + STOP * LEASE
    api.clock.sleep(RENEW * LEASE)
    api.retry_after = [16] * throttled
    assert "API Priority and Fairness" in failure(board)
    renew(api, board)
    assert api.clock.now < deadline


def test_a_pod_without_a_lease_obeys_a_long_pause(api, board):
    begun_at = api.clock.now
    api.retry_after = [16]
    assert renew(api, board) >= begun_at + 16


@pytest.fixture
def etcd(monkeypatch):
    """Members that need `delays[port]` for a reply. `waits` has the timeout of each request."""
    requests = pytest.importorskip("requests")
    etcd = SimpleNamespace(delays={}, waits=[])

    def send(_, request, timeout, **options):
        if not request.url.endswith("/txn"):
            raise requests.ConnectionError
        etcd.waits.append(timeout[1])
        if etcd.delays[int(request.url.split("/")[2].split(":")[1])] > timeout[1]:
            raise requests.ReadTimeout
        response = requests.Response()
        response.status_code = 200
        response.raw = io.BytesIO(
            b'{"header": {"cluster_id": "1", "revision": "1"}, "succeeded": true,'
            b' "responses": [{"response_range": {}}]}'
        )
        return response

    monkeypatch.setattr(requests.adapters.HTTPAdapter, "send", send)
    return etcd


def endpoints(etcd, delays):
    etcd.delays = dict(enumerate(delays, start=1))
    return tuple(f"http://127.0.0.1:{port}" for port in etcd.delays)


@pytest.mark.parametrize(
    ("delays", "waits"),
    [
        ([2.2], [2, 2, 4]),
        ([2.2, 2.2, 2.2], [2, 2, 2, 2, 4]),
        ([FOR_EVER, 0, 0], [2, 2, 2]),
        ([FOR_EVER, FOR_EVER, 0, 0, 0], [2, 2, 2, 2]),
    ],
)
def test_a_slow_etcd_gets_more_time_and_a_dead_member_does_not(etcd, delays, waits):
    with closing(open_records(EtcdOptions(endpoints=endpoints(etcd, delays)))) as records:
        with suppress(CoordinationError):
            records.read("a")
        records.read("a")
    assert etcd.waits == waits


def test_a_poll_that_one_member_answers_does_not_keep_the_wait_short(etcd, monkeypatch):
    def expired(*times):
        record_timeout(*times)
        records._timeout.replied(0.001)  # as in the thread that polls

    with closing(open_records(EtcdOptions(endpoints=endpoints(etcd, [2.2] * 3)))) as records:
        record_timeout = records._timeout.expired
        monkeypatch.setattr(records._timeout, "expired", expired)
        with pytest.raises(CoordinationError, match="`request_timeout`"):
            records.read("a")
        assert records.read("a") is None


def test_a_renewal_in_etcd_waits_up_to_a_third_of_the_lease(etcd):
    config = ClusterConfig(etcd={"endpoints": endpoints(etcd, [2.2])}, lease=LEASE)
    with closing(BoardStore(config, "shop", while_locked=nullcontext)) as board:
        assert board.change(lambda old: old)[0]
        assert etcd.waits[:2] == [1.875, 3.75]
        etcd.delays[1] = FOR_EVER
        assert "slow, raise `lease`" in failure(board)
    assert etcd.waits[-2:] == [3.75, 5]


@pytest.mark.parametrize("seconds", [0.5, 3])
def test_no_wait_grows_beyond_a_chosen_request_timeout(etcd, seconds):
    options = {"endpoints": endpoints(etcd, [0]), "request_timeout": seconds}
    config = ClusterConfig(etcd=options, lease=LEASE)
    with (
        closing(open_records(EtcdOptions(**options))) as records,
        closing(BoardStore(config, "shop", while_locked=nullcontext)) as board,
    ):
        assert board.change(lambda old: old)[0]
        etcd.delays[1] = FOR_EVER
        for _ in range(3):
            assert "raise `request_timeout`" in failure(board)
            with pytest.raises(CoordinationError):
                records.read("a")
    assert max(etcd.waits) == seconds
