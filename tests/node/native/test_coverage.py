"""Every command that is cheap by nature has a native handler, apart from the exceptions that are listed here.

A command is cheap if Redis marks it FAST, or if it works on a core data type and its cost is O(log N) or proportional to
its reply. No flag says the latter, so every command of a core type needs either a handler or a reason.
"""

from __future__ import annotations

import pytest

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol.registry import Flag
from tests.node.native.handler_comparison import core
from tests.support.engines.connections import ServedNode

_CORE_GROUPS = {
    "generic",
    "string",
    "bitmap",
    "hash",
    "list",
    "set",
    "sorted-set",
    "stream",
    "geo",
    "hyperloglog",
    "transactions",
}
_EXCEPTIONS = {
    "its work is done in bulk, and costs far more than the call": "keys",
    "it waits for other servers or for the disk": "migrate waitaof",
    "it works on two databases, and a handler sees one": "move swapdb",
    "it serves administration, monitoring or debugging, so it is rare": """
        pfdebug pfselftest lastsave lolwut role xcfgset bf.debug bf.scandump cf.debug cf.scandump
    """,
    "only a primary sends it, and idempotent producers are kept in Python": "xidmprecord",
    "it changes the state of a connection, which Python owns": "auth quit reset",
    "its hash function comes from a Python package": "digest",
    "no native handler yet: no real server is available to compare with": "lmovem blmovem sunioncard sdiffcard",
    "no native handler yet: it belongs to a module type, not to a core type": """
        vsetattr vcard vdim vemb vgetattr vinfo vlinks
    """,
}
"""The commands that the rule covers but that have no native handler, by reason."""


def test_every_cheap_command_has_a_native_handler_or_a_reason() -> None:
    covered = {
        command.name
        for command in COMMANDS.iter_with_subcommands()
        if (command.flags & Flag.FAST or command.group in _CORE_GROUPS)
        and not command.subcommands
        and not command.name.endswith("|help")
    }
    missing = covered - set(core.list_native_commands())
    listed = {name for names in _EXCEPTIONS.values() for name in names.split()}
    assert not missing - listed, "give these commands a native handler, or list them with a reason"
    assert not listed - missing, "these commands are no longer exceptions"


_SESSIONS = {
    "an expiry time in the past": "SET a 1 | EXPIRE a -1 | SET a 1 | GETEX a PXAT 1 | EXISTS a",
    "expired keys": "SET a 1 PX 5 | HSET h f LONG | PEXPIRE h 5 | +10 | INCR a | HLEN h",
    "freeing small objects": "HSET h f LONG | SET h 1 | SADD s LONG | DEL s | RPUSH l \0 | ZADD z 1 LONG | RENAME z l",
    "fields expire on time": """
        HSETEX h PX 50 FIELDS 2 a 1 b 2 | HSETEX h FXX PX 20 FIELDS 1 b 3 | HSETEX h KEEPTTL FIELDS 1 a LONG
        | HSET g a 1 | HPEXPIRE g 10 FIELDS 1 a | +10 | DBSIZE | +10 | HLEN h | HPTTL h FIELDS 2 a b | +30 | DBSIZE
    """,
}
"""Requests whose handlers need a node. `+N` advances the time by N ms."""


@pytest.mark.parametrize("session", _SESSIONS)
def test_requests_that_involve_the_node_stay_on_the_fast_path(session: str) -> None:
    replies = {}
    for native in (False, True):
        served = ServedNode(native=native)
        client, replies[native] = served.connect(), []
        served.node.commands.reset_stats()
        for line in _SESSIONS[session].replace("LONG", "x" * 100).split("|"):
            if line.strip().startswith("+"):
                served.now_ms += int(line)
            else:
                replies[native].append(client.execute(line))
        client.close()
    assert replies[True] == replies[False]
    commands = [command for command in served.node.commands.iter_with_subcommands() if command.calls]
    assert sum(command.calls for command in commands) == len(replies[True])
    assert [command.name for command in commands if command.native_calls != command.calls] == []
