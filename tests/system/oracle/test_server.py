"""Compare the server commands with the real servers: errors, digests, INFO fields and COMMAND metadata."""

import random
import re
import time
from typing import Any

import pytest

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.commands.server.debug import compute_dataset_digest
from hashslot.node.commands.server.info_sections import format_info
from hashslot.node.commands.server.introspection import build_command_docs, describe_command
from tests.support.harness import Harness
from tests.support.oracle.oracle import SEED, KnownDifference, Oracle
from tests.support.oracle.replies import RawConnection, ReplyTree
from tests.support.processes.servers import ServerProcess

TABLES = {
    "flush": """
        SET k v
        FLUSHDB ASYNC
        SET k v
        FLUSHDB sync
        FLUSHDB WHAT
        FLUSHALL WHAT
        FLUSHALL SYNC ASYNC
        SELECT 3
        SET k v
        DBSIZE
        SELECT 0
        DBSIZE
        FLUSHALL
        DBSIZE x
        LASTSAVE x
        TIME x
    """,
    "saving": """
        SET k v
        SAVE x
        BGSAVE x
        BGSAVE SCHEDULE x
        BGREWRITEAOF x
        MEMORY USAGE nokey
        MEMORY USAGE k SAMPLES
        MEMORY USAGE k SAMPLES x
        MEMORY USAGE k SAMPLES -1
        MEMORY STATS x
        MEMORY WHAT
        CONFIG SET appendfsync maybe
        CONFIG SET appendfilename x
        CONFIG SET maxmemory-samples x
        CONFIG SET save 1
    """,
    "config": """
        CONFIG GET nosuch
        CONFIG GET maxmemory
        CONFIG GET MAXMEMORY
        CONFIG GET
        CONFIG SET maxmemory
        CONFIG SET nosuch 1
        CONFIG SET maxmemory x
        CONFIG SET port
        CONFIG SET databases 3
        CONFIG SET maxmemory 1 maxmemory
        CONFIG SET maxmemory 1 maxmemory 2
        CONFIG REWRITE
        CONFIG REWRITE x
        CONFIG RESETSTAT
        CONFIG WHAT
        CONFIG
    """,
    "memory": """
        SET k v
        MEMORY USAGE nothing
        MEMORY USAGE k SAMPLES
        MEMORY USAGE k SAMPLES x
        MEMORY USAGE k SAMPLES -1
        MEMORY USAGE k WHAT
        MEMORY USAGE
        MEMORY PURGE
        MEMORY WHAT
        MEMORY
    """,
    "shutdown and lolwut": """
        SHUTDOWN WHAT
        SHUTDOWN SAVE NOSAVE
        SHUTDOWN ABORT NOW
        SHUTDOWN ABORT
        LOLWUT VERSION x
    """,
    "command": """
        COMMAND INFO nosuch
        COMMAND DOCS nosuch
        COMMAND WHAT
        COMMAND COUNT x
        COMMAND LIST x
        COMMAND LIST FILTERBY
        COMMAND LIST FILTERBY WHAT x
        COMMAND LIST FILTERBY MODULE x
        COMMAND LIST FILTERBY ACLCAT nosuch
        COMMAND LIST FILTERBY PATTERN hset
        COMMAND LIST FILTERBY PATTERN HSETNX
        COMMAND GETKEYS
        COMMAND GETKEYS nosuch x
        COMMAND GETKEYS ping x
        COMMAND GETKEYS client what
        COMMAND GETKEYS set a
        COMMAND GETKEYS get a b
        COMMAND GETKEYS set a b
        COMMAND GETKEYS mset a 1 b 2
        COMMAND GETKEYS mget a b c
        COMMAND GETKEYS rename a b
        COMMAND GETKEYS object encoding k
        COMMAND GETKEYSANDFLAGS rename a b
        COMMAND GETKEYSANDFLAGS set a b
        COMMAND GETKEYSANDFLAGS set a b get
        COMMAND GETKEYSANDFLAGS sort a by x get y store b
        COMMAND GETKEYSANDFLAGS georadius a 1 2 3 m storedist b
        COMMAND GETKEYSANDFLAGS bitfield a get u8 0
        COMMAND GETKEYSANDFLAGS bitfield a get u8 0 incrby u8 0 1
        COMMAND GETKEYSANDFLAGS mget a b
        COMMAND GETKEYSANDFLAGS object encoding k
    """,
}


@pytest.mark.real
@pytest.mark.parametrize("name", TABLES)
def test_replies_match(oracle: Oracle, name: str) -> None:
    oracle.check_table(TABLES[name], KNOWN_DIFFERENCES)


KNOWN_DIFFERENCES: dict[str, KnownDifference] = {}


# DEBUG ----------------------------------------------------------------------------------------------------------------


@pytest.mark.real
def test_equal_data_has_equal_debug_digests(real: ServerProcess) -> None:
    """Covers strings, hashes, integers and expiry times in several databases."""
    print(f"HASHSLOT_ORACLE_SEED={SEED}")
    rng = random.Random(SEED)
    connection = RawConnection(real.port)
    connection.call(b"FLUSHALL")
    ours = Harness(settings={"enable-debug-command": "yes"})
    ours.node.set_time(time.time_ns() // 1_000_000)

    def both(*args: bytes) -> None:
        connection.call(*args)
        ours.run(*args)

    assert ours.run("DEBUG", "DIGEST") == connection.call(b"DEBUG", b"DIGEST").value.decode()
    for number in range(60):
        if rng.random() < 0.2:
            both(b"SELECT", b"%d" % rng.randrange(4))
        key = b"k%d" % number
        kind = rng.randrange(4)
        if kind == 0:
            both(b"SET", key, rng.randbytes(rng.randrange(60)))
        elif kind == 1:
            both(b"SET", key, b"%d" % rng.randrange(-(10**9), 10**9))
        elif kind == 2:
            both(b"APPEND", key, rng.randbytes(5))
        else:
            fields = [rng.randbytes(rng.randrange(1, 80)) for _ in range(2 * rng.randrange(1, 20))]
            both(b"HSET", key, *fields)
        if rng.random() < 0.3:
            both(b"EXPIRE", key, b"1000")
        values = [b"DEBUG", b"DIGEST-VALUE", key, b"nothing"]
        assert ours.run(*values) == [item.value.decode() for item in connection.call(*values).value]
    assert ours.run("DEBUG", "DIGEST") == connection.call(b"DEBUG", b"DIGEST").value.decode()
    both(b"FLUSHALL")
    assert compute_dataset_digest(ours.node.databases) == bytes(20)
    connection.close()


DEBUG_CASES = """
    DEBUG
    DEBUG WHAT
    DEBUG SLEEP
    DEBUG SLEEP 0
    DEBUG SLEEP x
    DEBUG OBJECT nothing
    DEBUG LISTPACK nothing
    DEBUG LISTPACK string
    DEBUG SET-ACTIVE-EXPIRE 1
    DEBUG QUICKLIST-PACKED-THRESHOLD 100b
    DEBUG QUICKLIST-PACKED-THRESHOLD 0
    DEBUG QUICKLIST-PACKED-THRESHOLD x
    DEBUG CHANGE-REPL-ID
    DEBUG DROP-CLUSTER-PACKET-FILTER -1
    DEBUG POPULATE x
    DEBUG POPULATE -1
    DEBUG POPULATE 3 p 10
    DEBUG POPULATE 12 q
    GET p:0
    GET p:2
    GET q:11
    GET q:12
    DEBUG POPULATE 3
    DBSIZE
    DEBUG REPLICATE set a b
    DEBUG PROTOCOL string
    DEBUG PROTOCOL integer
    DEBUG PROTOCOL double
    DEBUG PROTOCOL null
    DEBUG PROTOCOL array
    DEBUG PROTOCOL set
    DEBUG PROTOCOL map
    DEBUG PROTOCOL verbatim
    DEBUG PROTOCOL true
    DEBUG PROTOCOL false
    DEBUG PROTOCOL bignum
    DEBUG PROTOCOL what
    DEBUG ERROR "CODE text"
"""


@pytest.mark.real
def test_debug_replies_match(oracle: Oracle) -> None:
    oracle.check("SET", "string", "text")
    oracle.ours.node.config.load("enable-debug-command", ["yes"])
    for line in DEBUG_CASES.split("\n"):
        if line.strip() == 'DEBUG ERROR "CODE text"':
            oracle.check("DEBUG", "ERROR", "CODE text")
        elif line.strip():
            oracle.check(*line.split())


@pytest.mark.real
def test_debug_object_matches(oracle: Oracle) -> None:
    """Ignores the address, the LRU clock and the reference counts of strings."""
    oracle.ours.node.config.load("enable-debug-command", ["yes"])
    oracle.ours.node.config.set_many({"rdbcompression": "no"})
    for args in (("SET", "k", "text"), ("SET", "k", "7"), ("SET", "k", "x" * 100), ("HSET", "h", "f", "v")):
        oracle.check(*args)
        theirs, ours = oracle.send_to_both("DEBUG", "OBJECT", args[1])
        wanted = dict(re.findall(rb"(\w+):(\S+)", theirs.value))
        found = dict(re.findall(rb"(\w+):(\S+)", ours.value))
        fields = [b"encoding", b"serializedlength"] if oracle.kind == "redis" else [b"serializedlength"]
        assert [found[name] for name in fields] == [wanted[name] for name in fields], args
        assert list(found)[:4] == [b"at", b"refcount", b"encoding", b"serializedlength"]


# COMMAND --------------------------------------------------------------------------------------------------------------


def _fetch_command_info(connection: RawConnection, *args: bytes) -> dict[str, list[ReplyTree]]:
    """Send a COMMAND request and return the entries of all commands and subcommands by full name."""
    entries: dict[str, list[ReplyTree]] = {}
    for item in connection.call(*args).value:
        if item.value is not None:
            for entry in (item, *item.value[9].value):
                entries[entry.value[0].value.decode()] = entry.value
    return entries


_SINCE_7_0 = {
    "select": "allow_busy",
    "client|getname": "allow_busy",
    "client|getredir": "allow_busy",
    "client|id": "allow_busy",
    "client|no-evict": "allow_busy",
    "client|reply": "allow_busy no_multi",
    "client|setname": "allow_busy",
    "memory|malloc-stats": "loading",
    "memory|purge": "loading",
}
"""Flags that were added to commands after Redis 7.0."""
_OTHER_ARITY = {"command|getkeys", "command|getkeysandflags"}
CHECKED_GROUPS = {"generic", "connection", "server"}
_SKIPPED_COMMANDS = {"replicaof", "slaveof", "psync", "replconf", "role", "sync", "wait"}


@pytest.mark.real
def test_command_info_matches(redis70: ServerProcess) -> None:
    """Compares the arity, flags, keys and ACL categories of each generic, connection and server command."""
    connection = RawConnection(redis70.port)
    theirs = _fetch_command_info(connection, b"COMMAND")
    connection.close()
    seen = 0
    for parent in COMMANDS:
        for command in (parent, *parent.subcommands.values()):
            if command.group not in CHECKED_GROUPS or command.name not in theirs or command.name in _SKIPPED_COMMANDS:
                continue
            seen += 1
            real, ours = theirs[command.name], describe_command(command)
            if command.name not in _OTHER_ARITY:
                assert int(real[1].value) == ours[1], command.name
            flags = {flag.value.decode() for flag in real[2].value} | {*_SINCE_7_0.get(command.name, "").split()}
            assert flags == set(ours[2]), command.name  # type: ignore[call-overload]
            assert [int(part.value) for part in real[3:6]] == ours[3:6], command.name
            assert {name.value.decode() for name in real[6].value} == set(ours[6]), command.name  # type: ignore[call-overload]
            assert _strip_key_spec_notes(_reply_to_python(real[8])) == _strip_key_spec_notes(_flatten_as_resp2(ours[8])), (
                command.name
            )
    assert seen > 80


def _strip_key_spec_notes(specs: Any) -> list[list[object]]:
    """Blank out the notes of key specs, which are in our own words."""
    return [["" if name == "notes" else part for name, part in zip(["", *spec], spec, strict=False)] for spec in specs]


def _reply_to_python(tree: ReplyTree) -> object:
    if tree.kind in "*~":
        flat = [_reply_to_python(item) for item in tree.value]
        return flat
    return int(tree.value) if tree.kind == ":" else tree.value.decode()


def _flatten_as_resp2(value: object) -> object:
    """Convert one of our reply values to the nested lists that RESP2 would give."""
    if isinstance(value, dict):
        return [_flatten_as_resp2(part) for pair in value.items() for part in pair]
    if isinstance(value, list):
        return [_flatten_as_resp2(part) for part in value]
    return value.decode() if isinstance(value, bytes) else value


@pytest.mark.real
def test_command_docs_arguments_match(redis70: ServerProcess) -> None:
    """Compares the types, tokens, flags and nesting of each command's arguments, which we derive from its syntax line."""
    connection = RawConnection(redis70.port, 3)
    theirs: dict[str, dict[str, ReplyTree]] = {}
    for name, docs in connection.call(b"COMMAND", b"DOCS").value:
        fields = {key.value.decode(): value for key, value in docs.value}
        theirs[name.value.decode()] = fields
        for child, more in fields["subcommands"].value if "subcommands" in fields else ():
            theirs[child.value.decode()] = {key.value.decode(): value for key, value in more.value}
    connection.close()
    different: list[str] = []
    seen = 0
    for parent in COMMANDS:
        for command in (parent, *parent.subcommands.values()):
            if command.group not in CHECKED_GROUPS or command.name not in theirs or command.name in _SKIPPED_COMMANDS:
                continue
            docs = theirs[command.name]
            ours = build_command_docs(command)
            real = [_normalize_real_argument(item) for item in docs["arguments"].value] if "arguments" in docs else []
            if [_normalize_our_argument(item) for item in ours.get(b"arguments", [])] != real:  # type: ignore[attr-defined]
                different.append(command.name)
            assert docs["since"].value == ours[b"since"] or command.name in _OTHER_SINCE, command.name
            assert docs["group"].value == ours[b"group"], command.name
            seen += bool(real)
    assert seen > 30
    assert sorted(different) == sorted(_OTHER_SHAPE)


_OTHER_SHAPE = {
    "bgsave", "client|list", "client|kill", "shutdown", "config|get", "command|getkeys", "command|getkeysandflags",
}  # fmt: skip
_OTHER_SHAPE |= {"failover", "migrate", "module|loadex"}
"""Commands whose arguments Redis describes differently since 7.2, or that we describe by their syntax line.

The latter are SHUTDOWN, CLIENT KILL, FAILOVER, MIGRATE and MODULE LOADEX. Redis 7.0 attaches TO to the whole block,
marks AUTH and AUTH2 optional inside a choice that is itself optional, and calls a single argument a block.
"""
_OTHER_SINCE = {"client|pause"}


def _normalize_real_argument(tree: ReplyTree) -> tuple[object, ...]:
    fields = {key.value.decode(): value for key, value in tree.value}
    nested = tuple(_normalize_real_argument(item) for item in fields["arguments"].value) if "arguments" in fields else ()
    flags = tuple(flag.value.decode() for flag in fields["flags"].value) if "flags" in fields else ()
    token = fields["token"].value if "token" in fields else b""
    return fields["type"].value, token, flags, nested


def _normalize_our_argument(fields: dict[bytes, object]) -> tuple[object, ...]:
    nested = tuple(_normalize_our_argument(item) for item in fields.get(b"arguments", ()))  # type: ignore[attr-defined]
    return fields[b"type"], fields.get(b"token", b""), tuple(fields.get(b"flags", ())), nested  # type: ignore[arg-type]


# INFO -----------------------------------------------------------------------------------------------------------------


def _parse_info_fields(text: str) -> dict[str, list[str]]:
    """Return the field names in an INFO reply, by section."""
    fields: dict[str, list[str]] = {}
    section = ""
    for line in text.splitlines():
        if line.startswith("#"):
            section = line[2:]
            fields[section] = []
        elif line:
            fields[section].append(line.partition(":")[0])
    return fields


_BY_COUNT = {"Commandstats", "Errorstats", "Latencystats", "Keyspace"}


@pytest.mark.real
def test_info_has_the_fields_of_the_real_server(redis70: ServerProcess) -> None:
    """Every section and field of Redis 7.0 is present and in the same order. We have additional ones."""
    connection = RawConnection(redis70.port)
    connection.call(b"SET", b"k", b"v")
    theirs = _parse_info_fields(connection.call(b"INFO", b"everything").value.decode())
    connection.close()
    ours = Harness()
    ours.run("SET", "k", "v")
    our_monitor = _parse_info_fields(format_info(ours.node, ["everything"]))
    assert list(theirs) == list(our_monitor)
    for section, names in theirs.items():
        if section not in _BY_COUNT:
            assert [name for name in our_monitor[section] if name in names] == names, section


@pytest.mark.real
def test_info_arguments_select_the_same_sections(oracle: Oracle) -> None:
    for sections in ((), ("default",), ("all",), ("everything",), ("server", "CPU"), ("nosuch",), ("nosuch", "server")):
        theirs, ours = oracle.send_to_both("INFO", *sections)
        assert theirs.kind == ours.kind
        skipped = {"TLS", "Cluster Info", "Scripting Engines"}
        wanted = [name for name in _parse_info_fields(theirs.value.decode().replace("txt:", "", 1)) if name not in skipped]
        assert list(_parse_info_fields(ours.value.decode().replace("txt:", "", 1))) == wanted, sections


# MONITOR --------------------------------------------------------------------------------------------------------------

MONITORED = [
    (b"PING",),
    (b"SET", b"k", bytes(range(256))),
    (b"set", b"", b"'\"\\"),
    (b"AUTH", b"default", b"secret"),
    (b"HELLO", b"2", b"AUTH", b"default", b"secret", b"SETNAME", b"x"),
    (b"CLIENT", b"ID"),
    (b"CONFIG", b"GET", b"port"),
    (b"CLIENT", b"LIST"),
    (b"RESET",),
]
"""Requests to send while monitoring. MONITOR does not show administrative commands."""


@pytest.mark.real
def test_monitor_lines_match(real: ServerProcess) -> None:
    """Ignores the timestamp and the client address."""
    watcher, connection = RawConnection(real.port), RawConnection(real.port)
    watcher.call(b"MONITOR")
    ours = Harness()
    seen: list[bytes] = []
    our_monitor = ours.connect()
    our_monitor.send = seen.append
    ours.node.run(our_monitor, [b"MONITOR"])
    shown = 0
    for request in MONITORED:
        connection.call(*request)
        ours.node.run(ours.client, list(request))
        if request[0] == b"CONFIG" or request[1:2] == (b"LIST",):
            continue
        theirs = watcher.read().value
        assert theirs.partition(b"] ")[2] == seen[shown].partition(b"] ")[2].removesuffix(b"\r\n"), request
        shown += 1
    assert len(seen) == shown
    watcher.close()
    connection.close()


# WAITAOF --------------------------------------------------------------------------------------------------------------

WAITAOF = """
    WAITAOF 0 0 0
    WAITAOF 1 0 0
    WAITAOF 1 0 -1
    WAITAOF 1 0
    WAITAOF 2 0 0
    WAITAOF -1 0 0
    WAITAOF x 0 0
    WAITAOF 0 x 0
    WAITAOF 0 -1 0
    WAITAOF 0 0 x
    WAITAOF 0 0 -1
    WAITAOF 2 -1 -1
"""


def test_waitaof_replies_match_valkey(valkey: Oracle) -> None:
    valkey.check_table(WAITAOF)
