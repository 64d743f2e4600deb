"""The application that the server runs: two actors, and a WSGI app for gunicorn."""

import json

import otp

VERSION = 1
CALL_SECONDS = 300


class Account(otp.Durable):
    balance: int = 0

    def deposit(self, amount: int) -> int:
        self.balance += amount
        return self.balance


class Worker(otp.Actor):
    def version(self) -> int:
        return VERSION

    def otp_version(self) -> str:
        return otp.__version__

    def leak(self) -> None:
        """Takes more memory than the server has."""
        self.blocks = [b"x" * 2**24 for _ in range(128)]


def application(environ, start_response):
    """Answers with the balance and the running versions. A POST first deposits 1."""
    if environ["PATH_INFO"] == "/about":  # the only page that needs no actor
        start_response("200 OK", [("Content-Type", "text/plain")])
        return [b"A shop"]

    amount = int(environ["REQUEST_METHOD"] == "POST")
    with otp.connect() as node:
        account = node.ref(Account, "accounts", key="ann", timeout=CALL_SECONDS)
        worker = node.ref(Worker, "worker", timeout=CALL_SECONDS)
        state = {"balance": account.deposit(amount), "web": VERSION, "worker": worker.version()}
    start_response("200 OK", [("Content-Type", "application/json")])
    return [json.dumps(state).encode()]
