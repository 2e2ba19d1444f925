"""Real servers load the values that generated requests leave behind. HASHSLOT_FUZZ_SEED sets the random seed."""

from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest
from redis import ResponseError

from hashslot.node.commands.server.debug import compute_value_digest
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.payload import dump, restore
from hashslot.node.protocol.registry import Args
from hashslot.node.types import get_read_command
from tests.support.generators.boundary_requests import generate_cases, list_write_commands
from tests.support.harness import Harness
from tests.support.processes.servers import start
from tests.support.seeds import FUZZ_SEED
from tests.system.generated.requests import generate_command

pytestmark = pytest.mark.real

RDB_VERSIONS = {"redis": 10, "redis8": 12, "valkey": 80}
EMPTIED_NODE = ["XADD s 1 f v", "XADD s 2 f v", "XDEL s 2", "XTRIM s MINID 2"]
_FUTURE_MS = 3_000_000_000_000
"""At this time on the generating node, no hash field has expired for the real servers."""


def _generate_steps() -> Iterator[list[Args]]:
    """Yield lists of requests. The keys of the last one in each are worth loading."""
    random = Random(FUZZ_SEED)
    for number in range(20_000):
        yield [generate_command(random, b"%d" % (number // 2000))[0]]
    for command in list_write_commands():
        if command.key_index and "." not in command.name:
            for case in generate_cases(command):
                yield [[b"DEL", b"none", *command.get_keys(case.request)], *case.setup, case.request]


@pytest.fixture(scope="module")
def payloads() -> dict[bytes, Args]:
    """Return the DUMP payload of each distinct value, with the request that has left it behind."""
    redis = Harness(settings={"stream-node-max-entries": "3", "proto-max-bulk-len": "1mb"})
    redis.node.set_time(_FUTURE_MS)
    found = {}
    for requests in _generate_steps():
        for args in requests:
            redis.node.run(redis.client, args)
            redis.node.blocking.remove_client(redis.client)
        for key in redis.node.commands.resolve(args).get_keys(args):
            if payload := redis.run("DUMP", key):
                found.setdefault(payload, args)
    return found


@pytest.mark.parametrize("kind", RDB_VERSIONS)
def test_real_server_loads_each_value_of_the_types_that_it_has(
    payloads: dict[bytes, Args], kind: str, tmp_path: Path
) -> None:
    options = SaveOptions(version=RDB_VERSIONS[kind], legacy_values=kind == "redis8")
    failures = []
    loaded = 0
    with start(kind, tmp_path, "--sanitize-dump-payload", "yes") as server:
        commands = {name.upper() for name in server.client.command_list()}
        for payload, request in payloads.items():
            value = restore(payload)
            if get_read_command(value) not in commands:
                continue
            try:
                server.client.restore("k", 0, dump(value, options), replace=True)
            except ResponseError as error:
                failures.append((request, error))
                continue
            loaded += 1
            if compute_value_digest(restore(server.client.dump("k")), False) != compute_value_digest(value, False):
                failures.append((request, "the value has changed"))
    assert not failures, "\n".join(map(str, failures[:20]))
    assert loaded > 2000


@pytest.mark.parametrize("origin", ["requests", "file", "payload"])
def test_redis_8_replicates_a_stream_whose_node_was_emptied(origin: str, tmp_path: Path) -> None:
    """Redis 7.0 saves the empty listpack, as hashslot 0.5 did."""
    with start("redis", tmp_path) as old:
        for request in EMPTIED_NODE:
            old.client.execute_command(*request.split())
        payload = old.client.dump("s")
        old.client.save()
        directory = old.client.config_get("dir")["dir"]
    options = ["--dir", directory] if origin == "file" else []
    with start("hashslot", tmp_path, *options) as ours, start("redis8", tmp_path) as replica:
        for request in EMPTIED_NODE if origin == "requests" else ():
            ours.client.execute_command(*request.split())
        replica.client.replicaof("127.0.0.1", ours.port)
        assert ours.client.wait(1, 20_000) == 1
        ours.client.restore("copy", 0, payload if origin == "payload" else ours.client.dump("s"))
        assert ours.client.wait(1, 20_000) == 1
        assert replica.client.type("copy") == b"stream"
        assert replica.client.dbsize() == ours.client.dbsize()
