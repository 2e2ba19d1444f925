"""Replay one transcript of clients with different permissions, and compare the replies with Redis 8.8 and Valkey."""

import re
from pathlib import Path
from typing import Any

import pytest

from tests.support.oracle.oracle import split_arguments
from tests.support.oracle.replies import RawConnection, ReplyTree
from tests.support.processes.servers import ServerProcess, start

TRANSCRIPT = r"""
root  ACL WHOAMI
root  ACL USERS
root  ACL LIST
root  ACL GETUSER default
root  ACL GETUSER nobody
root  ACL CAT nothing
root  ACL CAT string x
root  ACL LOG x
root  ACL LOG 0
root  ACL LOG -1
root  ACL GENPASS 0
root  ACL GENPASS 4097
root  ACL GENPASS x
root  ACL GENPASS 8 8
root  ACL LOAD
root  ACL SAVE
root  ACL NOTHING
root  ACL
root  ACL SETUSER
root  ACL SETUSER ann on >one >two ~a* %R~r* &c* +@all -config|set -flushall
root  ACL SETUSER ann "#2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881" "#12"
root  ACL SETUSER ann "#2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881"
root  ACL SETUSER ann <three
root  ACL SETUSER ann !2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881 <two
root  ACL SETUSER ann on +nothing off
root  ACL SETUSER ann (+get ~s* (+x
root  ACL SETUSER ann ~
root  ACL SETUSER ann %~x
root  ACL SETUSER ann +select|0 -select
root  ACL SETUSER ann +client|kill|x
root  ACL GETUSER ann
root  ACL SETUSER bob on nopass -@all +@string -getset (~b* +get +eval) ( %W~w* +set )
root  ACL GETUSER bob
root  ACL LIST
root  ACL SETUSER carl
root  ACL GETUSER carl
root  ACL DRYRUN ann SET r1 x
root  ACL DRYRUN ann SET r1 x GET
root  ACL DRYRUN ann SET r1 GET
root  ACL DRYRUN ann SET r1
root  ACL DRYRUN ann PUBLISH d x
root  ACL DRYRUN ann CONFIG SET a b
root  ACL DRYRUN ann NOTHING
root  ACL DRYRUN nobody GET a
root  ACL DRYRUN ann MIGRATE h 1 a 0 1
root  ACL DRYRUN ann MIGRATE h 1 "" 0 1 KEYS a b
root  ACL DRYRUN ann SORT a BY b* STORE r
root  ACL DRYRUN ann GEORADIUS a 1 1 1 m STORE r
root  ACL DRYRUN ann EVAL x 2 a b
root  ACL DRYRUN ann XREAD STREAMS a b 0 0
root  ACL DRYRUN ann BITFIELD r GET u8 0
root  ACL DRYRUN ann BITFIELD r SET u8 0 1
root  ACL DRYRUN bob GET b1
root  ACL DRYRUN bob SET w1 x
root  ACL DRYRUN bob SET w1 x GET
root  ACL DRYRUN bob HGET b1 x
ann   AUTH one
ann   AUTH ann three
ann   AUTH ann two
ann   AUTH ann one two
ann   HELLO 3 AUTH ann three
ann   HELLO 3 AUTH ann
ann   AUTH ann one
ann   ACL WHOAMI
ann   SET a 1
ann   SET b 1
ann   SET r 1
ann   GET r
ann   MGET a b
ann   GET
ann   FLUSHALL
ann   CONFIG SET maxmemory 0
ann   CONFIG GET maxmemory
ann   RENAME a r
ann   COPY r a
ann   COPY r a REPLACE
ann   PUBLISH d x
ann   PUBLISH c x
ann   SPUBLISH d x
ann   SUBSCRIBE c1 d
ann   PSUBSCRIBE c1
ann   PSUBSCRIBE c*
ann   PUNSUBSCRIBE
ann   MULTI
ann   SET a 2
ann   SET b 2
ann   EXEC
ann   MULTI
ann   SET a 2
ann   FLUSHALL
ann   DISCARD
ann   EVAL "return redis.call('SET', KEYS[1], 1)" 1 a
ann   EVAL "return redis.call('SET', KEYS[1], 1)" 1 b
ann   EVAL "return redis.pcall('SET', 'b', 1)" 0
ann   EVAL "return redis.pcall('FLUSHALL')" 0
ann   EVAL "return redis.pcall('PUBLISH', 'd', 'x')" 0
ann   EVAL "return {redis.acl_check_cmd('SET', 'a', 1), redis.acl_check_cmd('SET', 'b', 1)}" 0
ann   EVAL "return redis.acl_check_cmd('FLUSHALL') == false" 0
ann   EVAL_RO "return redis.call('GET', KEYS[1])" 1 r
ann   EVAL "return redis.call('GET', KEYS[1])" 1 r
ann   OBJECT ENCODING b
ann   OBJECT HELP x
ann   MEMORY USAGE b
ann   SORT a BY nosort
ann   SORT a BY w*
ann   SORT a GET "#"
ann   SORT_RO r GET w*
ann   BLPOP a b 1
ann   WATCH b
ann   WATCH a
ann   UNWATCH
ann   PFCOUNT b
ann   TOUCH a b
ann   LMPOP 2 a b LEFT
ann   XREADGROUP GROUP g c STREAMS b >
ann   SELECT 1
ann   SELECT 0
bob   AUTH bob anything
bob   GET b1
bob   STRLEN b1
bob   SET b1 x
bob   SET w1 x
bob   GET w1
bob   EVAL "return redis.call('GET', KEYS[1])" 1 b1
bob   EVAL "return redis.call('STRLEN', KEYS[1])" 1 b1
bob   PING
bob   AUTH x
bob   RESET
bob   ACL WHOAMI
root  ACL LOG 3
root  ACL LOG RESET
root  ACL LOG
root  ACL DELUSER default
root  ACL DELUSER default carl
root  ACL DELUSER nobody carl
root  CONFIG SET requirepass secret
late  PING
late  ACL WHOAMI
late  EXEC
late  HELLO
late  HELLO 3
late  HELLO 3 AUTH default x
late  HELLO 3 SETNAME x
late  AUTH secret
late  PING
root  CONFIG SET requirepass ""
last  PING
last  AUTH x
last  AUTH default x
root  ACL SETUSER default resetpass
last  AUTH x
root  ACL SETUSER default off nopass
last  AUTH default x
gone  PING
root  ACL SETUSER default on
"""
_OWN_WORDS = re.compile(r" (alldbs|sanitize-payload|Redis)\b| script: (\S+, )?on @.*| \(assuming .*")
_LOGGED = ("count", "reason", "context", "object", "username")


def play_transcript(server: ServerProcess) -> list[str]:
    """Run `TRANSCRIPT` on `server`, and return each request with its reply. A client connects at its first request."""
    clients: dict[str, RawConnection] = {}
    lines = []
    for line in TRANSCRIPT.strip().splitlines():
        name, _, request = line.partition(" ")
        if name not in clients:
            clients[name] = RawConnection(server.port)
        reply = normalize_reply(clients[name].call(*split_arguments(request)))
        if "ACL LOG" in line and isinstance(reply, list):
            reply = [[entry[entry.index(field) + 1] for field in _LOGGED] for entry in reply]
        lines.append(f"{line}\n    {_OWN_WORDS.sub('', str(reply))}")
    for client in clients.values():
        client.close()
    return lines


def normalize_reply(reply: ReplyTree) -> Any:
    """Convert a reply to plain Python values, omitting the fields that only Valkey has."""
    if isinstance(reply.value, (list, tuple)):
        found = [normalize_reply(one) for one in reply.value]
        return [one for at, one in enumerate(found) if "databases" not in (one, found[at - 1]) or not at]
    text = reply.value.decode() if isinstance(reply.value, bytes) else reply.value
    return f"-{text}" if reply.kind == "-" else text


@pytest.mark.real
@pytest.mark.parametrize("kind", ["redis8", "valkey"])
def test_replies_match_real_servers(kind: str, tmp_path: Path) -> None:
    with start(kind, tmp_path) as real, start("hashslot", tmp_path) as ours:
        pairs = list(zip(play_transcript(real), play_transcript(ours), strict=True))
    different = [f"{theirs}\n    ours: {mine.partition(chr(10))[2].strip()}" for theirs, mine in pairs if theirs != mine]
    assert not different, "\n".join(different)
