"""The kinds of redis-py client, and the code that creates each."""

from dataclasses import dataclass
from itertools import product

OLD_REDIS_PY = "redis==4.6.0"
"""The new version is the one that is installed with the tests."""

_CONNECTION = """
import os

import redis
import redis.asyncio
import redis.asyncio.retry
import redis.retry
from redis.backoff import ConstantBackoff

OPTIONS = {{"decode_responses": True, "socket_timeout": 0.5}}


def connect():
    return {sync}


def connect_async():
    return {asynchronous}
"""


@dataclass(frozen=True)
class ClientKind:
    """A client's configuration. With `uses_pipelines`, the application sends its commands through pipelines."""

    is_old: bool
    is_cluster: bool
    uses_pipelines: bool
    retries: bool

    @property
    def name(self) -> str:
        """A name such as `standalone` or `cluster-retry-pipeline-old`."""
        features = {"retry": self.retries, "pipeline": self.uses_pipelines, "old": self.is_old}
        topology = "cluster" if self.is_cluster else "standalone"
        return "-".join([topology, *(feature for feature, is_on in features.items() if is_on)])

    def format_module(self) -> str:
        """Return the text of a cell's `connection.py`."""
        return _CONNECTION.format(sync=self._format_call("redis"), asynchronous=self._format_call("redis.asyncio"))

    def _format_call(self, package: str) -> str:
        """Return the expression that creates this kind of client with the classes of `package`."""
        count = 3 if self.retries else 0
        retry = f"retry={package}.retry.Retry(ConstantBackoff(0.01), {count})"
        arguments = ['os.environ["REDIS_URL"]']
        if self.is_cluster and self.is_old:
            if package == "redis.asyncio" and self.uses_pipelines:
                count += 1  # This pipeline counts its first attempt too.
            arguments.append(f"cluster_error_retry_attempts={count}")
        elif self.is_cluster:
            arguments.append(retry)
        elif self.retries:
            arguments += [retry, "retry_on_error=[redis.ConnectionError, redis.TimeoutError]"]
        lines = "".join(f"        {argument},\n" for argument in [*arguments, "**OPTIONS"])
        return f"{package}.{'RedisCluster' if self.is_cluster else 'Redis'}.from_url(\n{lines}    )"


CLIENTS = {kind.name: kind for kind in (ClientKind(*features) for features in product((False, True), repeat=4))}
