"""Actors that end themselves. Their workers need not import pytest."""

import asyncio
import sys

import otp


class Leaver(otp.Actor):
    def __init__(self, gate, call_timeout=None):
        self.gate = gate
        self.call_timeout = call_timeout

    def on_stop(self, reason):
        self.gate.another(reason.kind).report()
        self.gate.wait()

    def end(self, error):
        # Not at the start: the next process could get the key before a call is resent.
        self.otp.register("leavers", self.gate.folder)
        self.gate.another("ran").report()
        raise error

    def ping(self):
        return "pong"

    def exits_when_closed(self):
        try:
            yield
        finally:
            sys.exit(1)


class AsyncLeaver(Leaver):
    async def on_stop(self, reason):
        await asyncio.to_thread(super().on_stop, reason)

    async def exit_in_two_tasks(self):
        async def exit_after(step):
            try:
                await step
            finally:
                sys.exit()

        self.otp.spawn(exit_after(asyncio.Event().wait()))
        self.otp.spawn(exit_after(asyncio.to_thread(int)))
