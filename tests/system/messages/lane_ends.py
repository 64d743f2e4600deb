"""The two ends of a copy's lane, without a log."""

import otp
from otp.copies import connections
from otp.copies.copy_requests import CopyStatus, GetCopy
from otp.replication.messages import Ack


class Send(otp.Request[None], frozen=True):
    ack: Ack


class GetReceived(otp.Request[list[Ack]], frozen=True):
    pass


class End(otp.GenServer):
    def __init__(self) -> None:
        connections.CHECK_SECONDS = 0.3
        self.connections = connections.Connections(self, "key", lambda node: f"end@{node}")
        self.received: list[Ack] = []

    def handle_call(self, request: Send | GetReceived | GetCopy, sender: otp.From) -> object:
        match request:
            case Send(ack):
                return self.connections.send(("b",), ack)
            case GetReceived():
                return self.received
            case GetCopy():
                return CopyStatus("follower", self.node, "voter", 1, 0, 0, "")

    def handle_cast(self, message: Ack) -> None:
        self.received.append(message)
