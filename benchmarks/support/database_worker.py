"""A worker whose module leaves a database connection open, so that each worker imports it."""

from __future__ import annotations

import time

from sqlalchemy import create_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

import otp


class Base(DeclarativeBase):
    pass


class User(Base):
    __tablename__ = "users"
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str]


engine = create_engine("sqlite:///users.db")
Base.metadata.create_all(engine)


class Users(otp.GenServer):
    """Replies with the CPU time that its process has needed to start."""

    def __init__(self) -> None:
        self.seconds = time.process_time()

    def handle_call(self, request: None, sender: otp.From[float]) -> float:
        return self.seconds
