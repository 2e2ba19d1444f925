"""Whatever a healthy server propagates, a replica can apply and a node can load.

A failed command makes a replica sync again, and stops a start. So the writes are generated from the syntax of all commands.
"""

import re
import time
from contextlib import suppress

import pytest
import redis

from tests.support.generators import syntax_requests
from tests.support.generators.boundary_requests import list_write_commands
from tests.support.processes.servers import start
from tests.support.seeds import seeded_random
from tests.system.interop.replicas import follow

pytestmark = pytest.mark.real

REQUESTS = 25_000
LEFT_OUT = re.compile("migrate|flush|cluster|function|debug|trimslots|sflush|b[lrz]|wait|restore-asking")
"""These need another server, block, or would keep the data small."""
FOR_ANY_TYPE = re.compile("p?expire|rename|copy|persist|del$|move")
NUMBERS = b"0 2 3 5 9 -1 100 * $ 1.5 0-1 2-* 17 inf 1e300".split()


def vary(rng, argument):
    """Return a template's `argument`, or another of its kind. Expiry times come close to the present."""
    now_ms = int(time.time() * 1000)
    choices = {
        b"4000000000000": [b"%d" % (now_ms + delay_ms) for delay_ms in (-5, 3, 30, 300, 10**7)],
        b"4000000000": [b"%d" % (now_ms // 1000 + delay_s) for delay_s in (0, 1, 1000)],
        b"4096": [b"1", b"5", b"50", b"4096"],
        b"a": [b"a", b"a", b"a", b"b", b"c", b"", b"7"],
    }
    if argument in (b"1", b"9") and rng.random() < 0.5:
        return rng.choice(NUMBERS)
    return rng.choice(choices.get(argument, [argument]))


def generate_requests(rng, commands):
    """Yield lists of requests for `commands`: alone, in a transaction or in a script, and often after some data."""
    templates = {
        each.name: syntax_requests.list_templates(each) + syntax_requests.list_templates(each, 2) for each in commands
    }
    while True:
        command = rng.choice(commands)
        is_for_any_type = FOR_ANY_TYPE.match(command.name)
        kind = rng.choice(list(syntax_requests.SETUPS)) if is_for_any_type else syntax_requests.find_kind(command)
        keys = [f"{kind}{number}".encode() for number in range(3)]
        name, *template = rng.choice(templates[command.name])
        request = [name, *(rng.choice(keys) if each == syntax_requests.KEY else vary(rng, each) for each in template)]
        if rng.random() < 0.25:
            yield syntax_requests.fill_lines(syntax_requests.SETUPS[kind], rng.choice(keys))
        if b"BLOCK" not in request:
            in_script = [["EVAL", "return redis.pcall(unpack(ARGV))", 0, *request]]
            in_transaction = [["MULTI"], request, ["INCR", "transactions"], ["EXEC"]]
            yield rng.choices([[request], in_script, in_transaction], [8, 1, 1])[0]


@pytest.mark.parametrize("kind", ["hashslot", "redis", "redis8", "valkey"])
def test_generated_writes_replay_from_the_stream_and_the_aof(kind, tmp_path):
    rng, directory = seeded_random(kind), tmp_path / "primary"
    directory.mkdir()
    options = "--appendonly", "yes", "--aof-use-rdb-preamble", "no", "--repl-diskless-sync-delay", "0"
    with start(kind, directory, *options, in_place=True) as primary, start("hashslot", tmp_path) as replica:
        follow(replica, primary)
        replica.until_in_sync()
        known = set(primary.client.command())
        commands = [each for each in list_write_commands() if each.name in known and not LEFT_OUT.match(each.name)]
        connection, succeeded = primary.client.connection_pool.get_connection(), 0
        for number, requests in zip(range(REQUESTS), generate_requests(rng, commands), strict=False):
            for request in [["BGREWRITEAOF"]] if number == REQUESTS * 2 // 3 else requests:
                connection.send_command(*request)
                with suppress(redis.ResponseError):
                    connection.read_response()
                    succeeded += 1
        replica.until_caught_up(primary)
        assert succeeded > REQUESTS // 2
        assert primary.info("stats")["sync_full"] == 1, replica.log_text()
        primary.until(lambda: not primary.info("persistence")["aof_rewrite_in_progress"], "the end of the rewrite")
    with start("hashslot", directory, "--appendonly", "yes", in_place=True) as loaded:
        loaded.until(lambda: not loaded.info("persistence")["loading"], "the end of loading")
        assert loaded.execute("DBSIZE") > 0
