"""A worker whose module reads the whole environment, and which plug-ins extend."""

import os
import sys

import otp

SETTINGS = dict(os.environ)
PAYMENTS: list[str] = []


class Till(otp.Actor):
    def payments(self) -> list[str]:
        return PAYMENTS

    def has_imported(self, module: str) -> bool:
        return module in sys.modules
