"""Compatibility aliases for the names that moved to `hashslot.client`."""

from hashslot.client.blocking import BlockingConnection, BlockingConnectionPool
from hashslot.client.replies import Request

Link = BlockingConnection


class Links(BlockingConnectionPool):
    """`BlockingConnectionPool` with its former method name."""

    ask = BlockingConnectionPool.execute


__all__ = ["Link", "Links", "Request"]
