"""Compatibility aliases for the names that moved to `hashslot.testing.connections`."""

from hashslot.testing.connections import BlockingConnection, BlockingConnectionPool, Request

Link = BlockingConnection


class Links(BlockingConnectionPool):
    """`BlockingConnectionPool` with its former method name."""

    ask = BlockingConnectionPool.execute


__all__ = ["Link", "Links", "Request"]
