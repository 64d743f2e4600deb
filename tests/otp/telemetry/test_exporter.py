from __future__ import annotations

import socket
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from queue import Empty
from unittest import mock

import pytest
from prometheus_client.parser import text_string_to_metric_families

import otp
from otp.core import messages as m
from otp.core.reports import (
    ChildExited,
    ChildStarted,
    ChildStartFailed,
    GaveUp,
    MessagesDropped,
    NodeFault,
    PeerDown,
    PeerUp,
    RestartDelayed,
    StrangerRejected,
)
from otp.core.requests import Metric, ProcessInfo
from otp.core.tree import MetricsConfig
from otp.telemetry import exporter
from otp.telemetry.exporter import (
    CONTENT_TYPE,
    ChildUsage,
    MetricsServer,
    ReportCounts,
    ResourceUsage,
    render_page,
)

ROWS = [
    ProcessInfo("a", "node", "running", 1, "", 0, 100.5),
    ProcessInfo("root", "supervisor", "running", 0, "<1.s1@a>", 0, 101.0),
    ProcessInfo("root/x", "worker", "running", 7, "<1.1@a>", 2, 102.0),
    ProcessInfo("root/y", "program", "restarting", 0, "", 3, 0.0),
]
CRASH = m.Reason("crash", "KeyError: 'x'")


def values(text: str) -> dict[tuple[str, str], float]:
    """Parses the page. The keys are the name and the child, supervisor or peer."""
    found = {}
    for family in text_string_to_metric_families(text):
        for sample in family.samples:
            labels = dict(sample.labels)
            assert labels.pop("node") == "a"
            labels.pop("type", None)
            found[sample.name, "/".join(labels.values())] = sample.value
    return found


def shown(
    counts: ReportCounts, samples: dict[int, ResourceUsage] | None = None
) -> dict[tuple[str, str], float]:
    usage = ChildUsage().add(ROWS, samples or {})
    return values(render_page("a", {"version": "1"}, ROWS, usage, counts))


def test_states_starts_and_restarts() -> None:
    found = shown(ReportCounts())
    assert found["otp_node_info", "1"] == 1
    assert [found["otp_child_up", path] for path in ("root", "root/x", "root/y")] == [1, 1, 0]
    assert found["otp_child_restarts_total", "root/y"] == 3
    assert found["otp_child_start_time_seconds", "root/x"] == 102
    assert ("otp_child_start_time_seconds", "root/y") not in found


def test_memory_cpu_and_processes() -> None:
    found = shown(ReportCounts(), {7: ResourceUsage(4096, 1.25, 3), 99: ResourceUsage(1, 1.0, 1)})
    assert found["otp_child_memory_bytes", "root/x"] == 4096
    assert found["otp_child_cpu_seconds_total", "root/x"] == 1.25
    assert found["otp_child_processes", "root/x"] == 3
    assert ("otp_child_memory_bytes", "root/y") not in found


@pytest.mark.parametrize(("stays", "cpu_seconds"), [(7, 103.0), (8, 104.0)])
def test_two_processes_are_added_and_cpu_time_never_falls(stays: int, cpu_seconds: float) -> None:
    sums = ChildUsage()

    def measured(pid: int, second: int, cpu: dict[int, float]) -> list[ResourceUsage]:
        row = ProcessInfo("root/web", "program", "running", pid, "", 0, 1.0, second_pid=second)
        return [*sums.add([row], {p: ResourceUsage(10, s, 1) for p, s in cpu.items()}).values()]

    assert measured(7, 0, {7: 100.0}) == [ResourceUsage(10, 100.0, 1)]
    assert measured(7, 8, {7: 101.0, 8: 1.0}) == [ResourceUsage(20, 102.0, 2)]
    later = {7: 102.0, 8: 3.0}[stays]
    assert measured(stays, 0, {stays: later}) == [ResourceUsage(10, cpu_seconds, 1)]
    assert measured(0, 0, {}) == []
    assert measured(0, 9, {9: 1.0}) == [ResourceUsage(10, cpu_seconds + 1, 1)]
    sums.add([], {})
    assert measured(5, 0, {5: 1.0}) == [ResourceUsage(10, 1.0, 1)], "a new child of this name"


def test_processes_have_metrics_of_their_own() -> None:
    orders = [
        Metric("shop_orders_total", number, {"shop": shop}, "Orders\nsince the start.", "counter")
        for shop, number in (("north", 17), ("south", 4))
    ]
    page = render_page("a", {}, ROWS, {}, ReportCounts(), [*orders, Metric("shop_open", 1)])
    found = values(page)
    assert found["shop_orders_total", "north"] == 17
    assert found["shop_orders_total", "south"] == 4
    assert found["shop_open", ""] == 1
    assert page.count("# TYPE shop_orders_total counter") == 1


def test_texts_are_escaped() -> None:
    text = 'C:\\new "x"\nend\\'
    page = render_page("a", {}, ROWS, {}, ReportCounts(), [Metric("up", 1, {"path": text}, text)])
    (family,) = (f for f in text_string_to_metric_families(page) if f.name == "up")
    assert family.documentation == 'C:\\new "x" end\\'
    assert [sample.labels["path"] for sample in family.samples] == [text]


@pytest.mark.parametrize(
    ("name", "label"),
    [("a b", "x"), ("1", "x"), ("ok", "a-b"), ("otp_x", "x"), ("ok", "node"), ("ok", "__name__")],
)
def test_invalid_names_of_metrics_are_refused(name: str, label: str) -> None:
    with pytest.raises(ValueError, match=r"invalid|reserve"):
        Metric(name, 1, {label: "x"})


def test_reports_are_counted() -> None:
    counts = ReportCounts()
    for report in (
        ChildStarted("root/x", 0.0, 7),
        ChildExited("root/x", 0.0, 7, CRASH, True),
        ChildExited("root/x", 0.0, 8, CRASH, True),
        ChildExited("root/x", 0.0, 9, m.KILLED, True),
        ChildStartFailed("root/y", 0.0, CRASH),
        GaveUp("root", 0.0),
        MessagesDropped("root/x", 0.0, 5),
        MessagesDropped("root/x", 0.0, 2),
        MessagesDropped("root/x", 0.0, 9, "it exited before handling them", undeliverable=True),
        NodeFault("a", 0.0, "x"),
        StrangerRejected("1.2.3.4:5", 0.0, 3, "x"),
        PeerUp("b", 0.0),
        PeerUp("c", 0.0),
        PeerDown("c", 0.0, "x"),
    ):
        counts.add(report)
    found = shown(counts)
    assert found["otp_child_exits_total", "root/x/crash"] == 2
    assert found["otp_child_exits_total", "root/x/killed"] == 1
    assert found["otp_child_start_failures_total", "root/y"] == 1
    assert found["otp_supervisor_gave_up_total", "root"] == 1
    assert found["otp_messages_dropped_total", "root/x"] == 7
    assert found["otp_node_faults_total", ""] == 1
    assert found["otp_strangers_rejected_total", ""] == 3
    assert (found["otp_peer_up", "b"], found["otp_peer_up", "c"]) == (1, 0)


def test_a_supervisor_that_lets_a_child_wait_gave_up_on_it() -> None:
    """With `give_up: wait 1m`, no other figure tells that there were too many restarts."""
    counts = ReportCounts()
    counts.add(RestartDelayed("root/x", 0.0, 9.0, "backoff"))
    assert shown(counts)["otp_supervisor_gave_up_total", "root"] == 0
    counts.add(RestartDelayed("root/x", 0.0, 60.0, "x: more than 3 restarts in 5 s"))
    assert shown(counts)["otp_supervisor_gave_up_total", "root"] == 1


def test_failures_are_counted_from_zero() -> None:
    """Prometheus sees no increase in a series that starts with 1."""
    found = shown(ReportCounts())
    for name in ("exits_total", "start_failures_total"):
        for reason in ("/crash", "/killed") if name == "exits_total" else ("",):
            assert found[f"otp_child_{name}", f"root/x{reason}"] == 0
    assert found["otp_supervisor_gave_up_total", "root"] == 0


def test_counts_of_removed_children_are_added_to_their_supervisor() -> None:
    """A thousand jobs have one time series, and the sum over all children never decreases."""
    counts = ReportCounts()
    for number in range(1000):
        counts.add(ChildExited(f"root/job-{number}", 0.0, 7, m.NORMAL))
    counts.add(ChildExited("root/x", 0.0, 7, m.NORMAL))
    assert shown(counts)["otp_child_exits_total", "root/*/normal"] == 1000
    counts.add(ChildExited("root/job-7", 0.0, 7, m.NORMAL))
    found = shown(counts)
    assert found["otp_child_exits_total", "root/*/normal"] == 1001
    assert found["otp_child_exits_total", "root/x/normal"] == 1
    assert len(counts.exits) == 2


def test_counts_of_a_removed_subtree_move_to_the_nearest_supervisor_that_remains() -> None:
    counts = ReportCounts()
    for path in ("root/sessions/1/pool/w1", "root/sessions/1/pool/w2", "root/sessions/2/w"):
        counts.add(ChildExited(path, 0.0, 7, CRASH))
        counts.add(ChildStartFailed(path, 0.0, CRASH))
    counts.add(GaveUp("root/sessions/2", 0.0))

    counts.merge_removed({"root", "root/sessions", "root/sessions/1", "root/sessions/1/pool"})
    assert counts.start_failures == {"root/sessions/1/pool/*": 2, "root/sessions/*": 1}

    counts.merge_removed({"root", "root/sessions", "root/sessions/1"}, {"root/sessions/1"})
    assert counts.start_failures["root/sessions/1/pool/*"] == 2, "it was only stopped"

    counts.merge_removed({"root", "root/sessions"})
    assert counts.exits == {("root/sessions/*", "crash"): 3}
    assert counts.start_failures == {"root/sessions/*": 3}
    assert counts.gave_up == {"root/sessions/*": 1}


def test_counts_are_merged_although_nobody_asks_for_the_page(on_shared_node, monkeypatch) -> None:
    monkeypatch.setattr(exporter, "MERGE_SECONDS", 0.01)
    node = on_shared_node(otp.Supervisor("root", children=[]))
    config = MetricsConfig("a", f"{node.run_dir}/control.sock", "127.0.0.1:0")
    lifeline, theirs = socket.socketpair()
    with lifeline, theirs, mock.patch.object(exporter, "MetricsServer"):
        unasked = exporter.Exporter(config, theirs)
        reactor = unasked._reactor
        counts = unasked._counts
        seen = []

        def remove_another() -> None:
            if "root/removed" not in counts.start_failures:
                seen.append(dict(counts.start_failures))
                counts.add(ChildStartFailed("root/removed", 0.0, CRASH))
            reactor.after(0.01, reactor.stop if len(seen) == 3 else remove_another)

        reactor.after(0, remove_another)
        reactor.after(60, reactor.stop)
        with closing(reactor), closing(unasked._control):
            reactor.run()

    assert seen == [{}, {"root/*": 1}, {"root/*": 2}]


@pytest.mark.parametrize("path", ['root/"q"', "root/back\\slash", "root/new\nline", "root/ü"])
def test_names_are_escaped(path: str) -> None:
    text = render_page(
        "a", {}, [ProcessInfo(path, "worker", "running", 1, "", 0, 1.0)], {}, ReportCounts()
    )
    assert values(text)["otp_child_up", path] == 1


# ---------------------------------------------------------------- HTTP


@pytest.fixture
def server() -> Iterator[MetricsServer]:
    with MetricsServer("127.0.0.1:0", lambda: "up 1\nü\n") as server:
        serving = threading.Thread(target=server.serve_forever, args=(0.01,))
        serving.start()
        yield server
        server.shutdown()
        serving.join()


def get(server: MetricsServer, path: str = "/metrics", method: str = "GET") -> tuple[int, str, str]:
    """Status, content type and body."""
    url = f"http://127.0.0.1:{server.server_address[1]}{path}"
    request = urllib.request.Request(url, method=method)
    try:
        with urllib.request.urlopen(request, timeout=30) as reply:
            return reply.status, reply.headers["Content-Type"], reply.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.headers["Content-Type"], error.read().decode()


def connect(server: MetricsServer) -> socket.socket:
    return socket.create_connection(("127.0.0.1", server.server_address[1]), timeout=30)


def test_the_page_is_at_metrics(server: MetricsServer, capfd: pytest.CaptureFixture[str]) -> None:
    assert get(server) == get(server, "/metrics?x=1") == (200, CONTENT_TYPE, "up 1\nü\n")
    assert get(server, method="HEAD") == (200, CONTENT_TYPE, "")
    status, _, body = get(server, "/")
    assert status == 404 and "metrics are at /metrics" in body
    assert capfd.readouterr() == ("", "")


def test_a_node_that_does_not_reply_is_status_503(server: MetricsServer) -> None:
    def no_reply() -> str:
        raise Empty

    server.make_page = no_reply
    status, _, body = get(server)
    assert status == 503 and "the node did not reply within 5 s" in body


def test_ready_is_200_or_503_with_the_reasons(server: MetricsServer) -> None:
    def no_reply() -> list[str]:
        raise TimeoutError

    plain = "text/plain; charset=utf-8"
    server.why_not_ready = list
    assert get(server, "/ready?x=1") == (200, plain, "ready\n")
    server.why_not_ready = lambda: ["a: starting", "ü: failed"]
    assert get(server, "/ready") == (503, plain, "a: starting\nü: failed\n")
    assert get(server, "/ready", "HEAD") == (503, plain, "")
    server.why_not_ready = no_reply
    assert get(server, "/ready") == (503, plain, "the node did not reply within 5 s\n")


def test_a_slow_client_delays_no_scrape_and_is_closed(
    server: MetricsServer, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    with connect(server) as silent, connect(server) as slow:
        slow.sendall(b"GET /met")
        assert get(server)[0] == 200
        monkeypatch.setattr(exporter, "CONNECTION_SECONDS_MAX", 0.0)
        assert silent.recv(1) == slow.recv(1) == b""
    assert capfd.readouterr() == ("", "")


@pytest.mark.long
def test_a_client_that_does_not_read_is_closed_without_a_traceback(
    server: MetricsServer, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    server.make_page = lambda: "x" * 50_000_000
    with connect(server) as deaf:
        deaf.sendall(b"GET /metrics HTTP/1.1\r\n\r\n")
        deaf.recv(1)
        monkeypatch.setattr(exporter, "CONNECTION_SECONDS_MAX", 0.0)
        while server._opened:
            server.service_actions()
    assert capfd.readouterr() == ("", "")


def test_connections_are_limited(server: MetricsServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exporter, "CONNECTIONS_MAX", 1)
    with connect(server), connect(server) as refused:
        assert refused.recv(1) == b""
