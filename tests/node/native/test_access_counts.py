"""A command in a transaction counts as one use of its key when it runs, whichever engine queues and runs it."""

import pytest

from tests.support.engines.connections import ServedNode


@pytest.mark.parametrize("is_native", [True, False])
@pytest.mark.parametrize("is_pipelined", [True, False])
@pytest.mark.parametrize(
    ("queued", "uses"),
    [
        (["GET k", "EXEC"], 1),
        (["DIGEST k", "EXEC"], 1),
        (["GET k", "SELECT 0", "EXEC"], 1),
        (["SELECT 1", "GET k", "SELECT 0", "EXEC"], 0),
        (["GET k", "DISCARD"], 0),
    ],
)
def test_queued_command_raises_the_frequency_once(is_native, is_pipelined, queued, uses):
    client = ServedNode(native=is_native).connect()
    client.execute("CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0", "SET k 1")
    before = int(client.execute("OBJECT FREQ k")[1:])
    for chunk in [["MULTI", *queued]] if is_pipelined else [[request] for request in ("MULTI", *queued)]:
        client.execute(*chunk)
    assert int(client.execute("OBJECT FREQ k")[1:]) == before + uses
