"""Who may do what: drawn users and requests to redis-server, to Valkey and to us.

`HASHSLOT_ORACLE_PAIRS=100000 pytest --timeout 0 tests/oracle/test_users.py` asks about so many pairs of a user and a
request.
"""

from __future__ import annotations

import os
import random
import re
from typing import Any

import pytest
import redis

from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Command
from hashslot.node.runtime.node import COMMANDS
from tests.commands.harness import Harness
from tests.oracle.conftest import ReferenceServers
from tests.oracle.oracle import SEED
from tests.oracle.random_acl import DATABASES, generate_maybe_invalid_rules, generate_request, generate_user_rules
from tests.servers import ServerProcess

PAIRS = int(os.environ.get("HASHSLOT_ORACLE_PAIRS", 4000))
_REQUESTS = 100
"""So many are made up for each user."""
_USER = re.compile(r"^(This user|User \S+) ")
_VALKEY_ONLY_RULES = re.compile(r" (alldbs|(skip-)?sanitize-payload)\b")
"""What Valkey lists otherwise: databases are a rule of its own, and `reset` forgets about payloads."""


def fetch_replies(server: ServerProcess, requests: list[list[str]]) -> list[Any]:
    """The replies to all of these requests; an error's as its text."""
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
    if isinstance(reply, redis.ResponseError):
        return str(reply)
    return _USER.sub("", reply.decode()) if isinstance(reply, bytes) else reply


def execute_on_ours(node: Harness, words: list[str]) -> Any:
    """Our reply to the same."""
    try:
        return _normalize_reply(node.run(*words))
    except CommandError as error:
        return error.text.removeprefix("ERR ")


def find_common_commands(server: ServerProcess) -> list[Command]:
    """Those that both sides know, with as many arguments and in the same categories."""
    every = [one for parent in COMMANDS for one in (parent, *parent.subcommands.values()) if not one.subcommands]
    theirs = fetch_replies(server, [["COMMAND", "INFO", one.name] for one in every])
    ours = [(one.arity, {name.encode() for name in one.get_categories()}) for one in every]
    same = [told is not None and (told[1], set(told[6])) == known for (told,), known in zip(theirs, ours, strict=True)]
    return [one for one, alike in zip(every, same, strict=True) if alike]


def _is_known_acl_gap(kind: str, words: list[str], rules: list[str]) -> bool:
    """redis-server 7.0 and Valkey let everybody make any key with `PFMERGE key`, and Valkey those who may read a key set the
    deadlines of its fields with HGETEX. Redis 8.8 does not, nor do we. Valkey 9.1 lets COPY and MOVE take keys out of a
    database that is closed to their user; later ones do not."""
    if words[0] in ("copy", "move"):
        return any("db" in rule for rule in rules)
    made = kind != "redis8" and words[0] == "pfmerge" and len(words) == 2
    return made or (kind == "valkey" and words[0] == "hgetex")


@pytest.mark.parametrize("kind", ["redis", "redis8", "valkey"])
def test_users_may_do_the_same(kind: str, servers: ReferenceServers) -> None:
    source, node, real = random.Random(SEED), Harness(), servers.get_server(kind)
    commands = find_common_commands(real)
    assert len(commands) > 300
    names = [one.name for one in commands]
    wrong = []
    for _ in range(PAIRS // _REQUESTS):
        rules = generate_user_rules(source, names, DATABASES if kind == "valkey" else ())
        user = ["ACL", "SETUSER", "drawn", "reset", *rules]
        drawn = [["ACL", "DRYRUN", "drawn", *generate_request(source, source.choice(commands))] for _ in range(_REQUESTS)]
        theirs = fetch_replies(real, [user, *drawn])
        assert theirs[0] == execute_on_ours(node, user) == "OK", user
        for words, told in zip(drawn, theirs[1:], strict=True):
            if (mine := execute_on_ours(node, words)) != told and not _is_known_acl_gap(kind, words[3:], rules):
                wrong.append(f"{' '.join(rules)}\n  {' '.join(words[3:])}\n  {real.kind}: {told}\n  ours: {mine}")
    assert not wrong, "\n".join([*wrong[:20], f"{len(wrong)} of {PAIRS}"])


@pytest.mark.parametrize("kind", ["redis8", "valkey"])
def test_rules_make_the_same_users(kind: str, servers: ReferenceServers) -> None:
    """Rules that may be wrong, one request after the other on the same user: what is said of each, and what the user is
    then. (redis-server 7.0 shortens the rules that it lists.)"""
    source, node, server = random.Random(SEED), Harness(), servers.get_server(kind)
    names = [one.name for one in find_common_commands(server)]
    for _ in range(PAIRS // _REQUESTS):
        drawn = [["ACL", "SETUSER", "wild", *generate_maybe_invalid_rules(source, names)] for _ in range(_REQUESTS // 2)]
        requests = [["ACL", "SETUSER", "wild", "reset"]]
        for one in drawn:
            requests += [one, ["ACL", "LIST"]]
        theirs = fetch_replies(server, requests)
        for at, (words, told) in enumerate(zip(requests, theirs, strict=True)):
            mine = execute_on_ours(node, words)
            if words[1] == "LIST":
                told, mine = (next(line.decode() for line in lines if b"user wild" in line) for lines in (told, mine))
                if kind == "valkey":
                    told, mine = _VALKEY_ONLY_RULES.sub("", told), _VALKEY_ONLY_RULES.sub("", mine)
            assert mine == told, f"{requests[at - 2 : at + 1]}\n  {kind}: {told}\n  ours: {mine}"
