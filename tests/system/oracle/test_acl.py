"""Compare ACL permissions with redis-server and Valkey, using random users and requests.

`HASHSLOT_ORACLE_PAIRS=100000 pytest --timeout 0 tests/system/oracle/test_acl.py` checks that many (user, request) pairs.
"""

import os
import random
import re
from typing import Any

import pytest
import redis

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Command
from tests.support.harness import Harness
from tests.support.oracle.oracle import SEED
from tests.support.oracle.random_acl import DATABASES, generate_maybe_invalid_rules, generate_request, generate_user_rules
from tests.support.processes.servers import ServerProcess
from tests.system.oracle.reference_servers import ReferenceServers

PAIRS = int(os.environ.get("HASHSLOT_ORACLE_PAIRS", 4000))
_REQUESTS = 100
"""The number of requests generated for each user."""
_USER = re.compile(r"^(This user|User \S+) ")
_VALKEY_ONLY_RULES = re.compile(r" (alldbs|(skip-)?sanitize-payload)\b")
"""Rules that Valkey lists differently: it has its own rule for databases, and its `reset` drops the payload flag."""


def fetch_replies(server: ServerProcess, requests: list[list[str]]) -> list[Any]:
    """Send `requests` in one pipeline and return the replies, with errors as their text."""
    connection = redis.Connection(port=server.port, protocol=3)
    connection.connect()
    try:
        connection.send_packed_command(connection.pack_commands(requests))
        return [_normalize_reply(_read_reply_or_error(connection)) for _ in requests]
    finally:
        connection.disconnect()


def _read_reply_or_error(connection: redis.Connection) -> Any:
    try:
        return connection.read_response()
    except redis.ResponseError as error:
        return error


def _normalize_reply(reply: Any) -> Any:
    """Convert an error or a bulk string to text, dropping a leading "This user" or "User name"."""
    if isinstance(reply, redis.ResponseError):
        return str(reply)
    return _USER.sub("", reply.decode()) if isinstance(reply, bytes) else reply


def execute_on_ours(node: Harness, args: list[str]) -> Any:
    """Run a request on our node and return the normalized reply."""
    try:
        return _normalize_reply(node.run(*args))
    except CommandError as error:
        return error.text.removeprefix("ERR ")


def find_common_commands(server: ServerProcess) -> list[Command]:
    """Return the commands that both sides have with the same arity and ACL categories."""
    every = [command for parent in COMMANDS for command in (parent, *parent.subcommands.values()) if not command.subcommands]
    theirs = fetch_replies(server, [["COMMAND", "INFO", command.name] for command in every])
    ours = [(command.arity, {name.encode() for name in command.get_categories()}) for command in every]
    same = [info is not None and (info[1], set(info[6])) == known for (info,), known in zip(theirs, ours, strict=True)]
    return [command for command, is_same in zip(every, same, strict=True) if is_same]


def _is_known_acl_gap(kind: str, args: list[str], rules: list[str]) -> bool:
    """Return whether this server is known to allow a request that we deny.

    redis-server 7.0 and Valkey let any user create any key with `PFMERGE key`. Valkey lets a user who may only read a
    key set its fields' expiry times with HGETEX. Redis 8.8 allows neither. Valkey 9.1 lets COPY and MOVE take keys from
    a database that the user may not access; later versions do not.
    """
    if args[0] in ("copy", "move"):
        return any("db" in rule for rule in rules)
    is_pfmerge_gap = kind != "redis8" and args[0] == "pfmerge" and len(args) == 2
    return is_pfmerge_gap or (kind == "valkey" and args[0] == "hgetex")


@pytest.mark.parametrize("kind", ["redis", "redis8", "valkey"])
def test_random_users_are_allowed_the_same_requests(kind: str, servers: ReferenceServers) -> None:
    rng, node, real = random.Random(SEED), Harness(), servers.get_server(kind)
    commands = find_common_commands(real)
    assert len(commands) > 300
    names = [command.name for command in commands]
    mismatches = []
    for _ in range(PAIRS // _REQUESTS):
        rules = generate_user_rules(rng, names, DATABASES if kind == "valkey" else ())
        user = ["ACL", "SETUSER", "drawn", "reset", *rules]
        generated = [["ACL", "DRYRUN", "drawn", *generate_request(rng, rng.choice(commands))] for _ in range(_REQUESTS)]
        theirs = fetch_replies(real, [user, *generated])
        assert theirs[0] == execute_on_ours(node, user) == "OK", user
        for args, info in zip(generated, theirs[1:], strict=True):
            if (mine := execute_on_ours(node, args)) != info and not _is_known_acl_gap(kind, args[3:], rules):
                mismatches.append(f"{' '.join(rules)}\n  {' '.join(args[3:])}\n  {real.kind}: {info}\n  ours: {mine}")
    assert not mismatches, "\n".join([*mismatches[:20], f"{len(mismatches)} of {PAIRS}"])


@pytest.mark.parametrize("kind", ["redis8", "valkey"])
def test_random_rules_produce_the_same_users(kind: str, servers: ReferenceServers) -> None:
    """Applies possibly invalid rules to one user in turn, comparing each reply and the resulting user.

    redis-server 7.0 is left out because it shortens the rules that it lists.
    """
    rng, node, server = random.Random(SEED), Harness(), servers.get_server(kind)
    names = [command.name for command in find_common_commands(server)]
    for _ in range(PAIRS // _REQUESTS):
        generated = [["ACL", "SETUSER", "wild", *generate_maybe_invalid_rules(rng, names)] for _ in range(_REQUESTS // 2)]
        requests = [["ACL", "SETUSER", "wild", "reset"]]
        for command in generated:
            requests += [command, ["ACL", "LIST"]]
        theirs = fetch_replies(server, requests)
        for at, (args, info) in enumerate(zip(requests, theirs, strict=True)):
            mine = execute_on_ours(node, args)
            if args[1] == "LIST":
                info, mine = (next(line.decode() for line in lines if b"user wild" in line) for lines in (info, mine))
                if kind == "valkey":
                    info, mine = _VALKEY_ONLY_RULES.sub("", info), _VALKEY_ONLY_RULES.sub("", mine)
            assert mine == info, f"{requests[at - 2 : at + 1]}\n  {kind}: {info}\n  ours: {mine}"
