"""A web site of an election with a history, on 127.0.0.1."""

from __future__ import annotations

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import msgspec

from ballot.election.counting.tally import CountInputs, count
from ballot.web.base.api_types import (
    Count,
    ElectionDetails,
    ElectionHistory,
    ElectionInfo,
    ElectionResult,
    HistoryChange,
)
from ballot.web.base.streams import event
from tests.ballot.samples import definition, ranked

KEY = "lake/board"
COUNT = Count("CA", "CA-A-1", 1, "", "", 1)


def change(number, kind="links_downloaded"):
    return HistoryChange(KEY, number, f"id{number}", number, kind, f"Change {number}", (), 0, 0, "")


class FakeSite:
    """Serves the changes that it has, and those that come. `answers` replaces single paths.

    After the end, the first `late` answers still have the old status.
    """

    def __init__(self, changes=1, status="open"):
        self.changes = [change(number) for number in range(1, changes + 1)]
        self.status, self.answers, self.news = status, {}, threading.Condition()
        self.late = 0
        site = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.0"

            def log_message(self, *arguments):
                pass

            def do_GET(self):
                site.answer(self)

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.daemon_threads = True
        self.url = f"http://127.0.0.1:{self.server.server_port}/elections/{KEY}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.status = "stopped"
        with self.news:
            self.news.notify_all()
        self.server.shutdown()
        self.server.server_close()

    def end(self):
        """Declares the result final."""
        self.go_on("certified", "election_validated")

    def go_on(self, status, kind="links_downloaded"):
        """Has a new change, after which the election has this status."""
        with self.news:
            self.status = status
            self.changes.append(change(len(self.changes) + 1, kind))
            self.news.notify_all()

    def answer(self, request):
        path = request.path
        if (given := self.answers.get(path)) is not None:
            status, headers, body = given
        elif path.endswith("/events"):
            self.stream(request)
            return
        else:
            status, headers, body = 200, {}, self.body(path)
        request.send_response(status)
        for name, value in headers.items():
            request.send_header(name, value)
        request.end_headers()
        request.wfile.write(body)

    def body(self, path):
        what = definition("irv", "a b", roll="codes")
        info = ElectionInfo(KEY, "Board", self.status, None)
        if path == f"/api/elections/{KEY}" and self.status == "certified" and self.late:
            info = ElectionInfo(KEY, "Board", "closed", None)
            with self.news:
                self.late -= 1
                self.news.notify_all()
        if path.endswith("/history"):
            return msgspec.json.encode(ElectionHistory(KEY, tuple(self.changes)))
        if path.endswith("/results.csv"):
            return b"id,candidate\n"
        if path.endswith("/results"):
            result = count(what, {ranked("a"): 3, ranked("b a"): 2}, CountInputs(lot="x"))
            return msgspec.json.encode(ElectionResult(KEY, self.status, COUNT, result))
        return msgspec.json.encode(ElectionDetails(info, what, None))

    def stream(self, request):
        request.send_response(200)
        request.end_headers()
        last = request.headers.get("last-event-id") or ""
        sent = int(last[2:] or 0)
        request.wfile.write(b"retry: 2000\n\n")
        while self.status != "stopped":
            with self.news:
                for each in self.changes[sent:]:
                    request.wfile.write(event(each.id, "change", each))
                sent = len(self.changes)
                self.news.wait(15)
                request.wfile.write(b": still here\n\n")
