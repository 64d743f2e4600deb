"""The asyncio API: `async with otp.aio.start(tree) as node:`, and `connect` for a running node."""

from otp.client.aio import AsyncGroups, AsyncNames, AsyncNode, connect, start
from otp.client.async_client import AsyncClient

__all__ = ["AsyncClient", "AsyncGroups", "AsyncNames", "AsyncNode", "connect", "start"]
