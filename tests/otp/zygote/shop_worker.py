"""Workers that show what their settings module has read."""

from __future__ import annotations

import ctypes
import os

import otp
from tests.otp.zygote import shop_settings


class Settings(otp.Message, frozen=True):
    database: str
    is_fork: bool


class GetSettings(otp.Request[Settings], frozen=True):
    pass


class SoldOut(Exception):
    pass


def settings() -> Settings:
    return Settings(shop_settings.DATABASE, os.getpid() != shop_settings.IMPORTED_BY)


class Server(otp.GenServer):
    def handle_call(self, request: GetSettings, sender: otp.From[Settings]) -> Settings:
        return settings()


class Shop(otp.Actor):
    def settings(self) -> Settings:
        return settings()

    def buy(self) -> None:
        raise SoldOut

    def segfault(self) -> None:
        ctypes.string_at(0)
