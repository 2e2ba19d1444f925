"""Real Redis and Valkey servers, as the reference for the RDB format."""

from tests.support.rdb_files import real

__all__ = ["real"]
