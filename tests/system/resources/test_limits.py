"""Every limit in docs/limits.md is enforced at once, on a real node whose address space is capped.

Cost is measured as the node's CPU time, which does not depend on the load of the machine.
"""

import re
import resource
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import hiredis
import psutil
import pytest

from hashslot.node.native.choice import NATIVE
from tests.support.generators.command_rows import DATA_ROWS, MODULE_ROWS
from tests.support.generators.row_format import RowRun
from tests.support.processes.client import PipeliningClient
from tests.support.processes.row_session import RowSession
from tests.support.processes.servers import ServerProcess, start
from tests.support.tools import ROOT

pytestmark = [pytest.mark.real, pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="needs prlimit")]

MIB = 1 << 20
BIG = b"v" * 400_000
REPEATS = "repeats more than 256 MB"
OUT_OF_RANGE = "value is out of range"


def words(text: str, *more: bytes) -> list[bytes]:
    return [*text.encode().split(), *more]


_SETUP = [
    words("MSET big", BIG, b"short", b"x", b"long", b"x" * (5 * MIB)),
    words("HSET hash field", BIG),
    words("TS.ADD series 1 1"),
    words("TS.ADD series 1000000000000 1"),
    words("FT.CREATE index PREFIX 1 indexed: SCHEMA text TEXT"),
    words("SADD set", BIG),
    words("ZADD zset 1", BIG),
    words("ARSET array 0", BIG),
    words("XADD stream 1-1 field", BIG),
    words("XGROUP CREATE stream group 0"),
    words("XREADGROUP GROUP group consumer STREAMS stream >"),
    words("VADD vectors VALUES 2 1 2", BIG),
    words("RPUSH list" + " g" * 10_000),
    words("JSON.SET json $", b'["%b", [[0]], ""]' % BIG),
    words("JSON.SET deep $", b"[" * 128 + b"]" * 128),
]

EXCEEDED: dict[str, list[tuple[list[bytes], str]]] = {
    "String length": [
        (words("SETRANGE k 536870912 x"), "exceeds maximum allowed size"),
        (words("SETBIT k 4294967296 1"), "out of range"),
        (words("BITFIELD k SET u8 4294967296 1"), "out of range"),
    ],
    "Repeated data": [
        (words("MGET" + " big" * 100_000), REPEATS),
        (words("HMGET hash" + " field" * 100_000), REPEATS),
        (words("HGETEX hash FIELDS 10000" + " field" * 10_000), REPEATS),
        (words("ARMGET array" + " 0 +0" * 5000), REPEATS),
        (words("SUNION" + " set" * 10_000), REPEATS),
        (words("ZINTERSTORE to 10000" + " zset" * 10_000), REPEATS),
        (words("BITOP XOR to" + " long" * 10_000), REPEATS),
        (words("XREAD STREAMS" + " stream" * 10_000 + " 0" * 10_000), REPEATS),
        (words("XCLAIM stream group consumer 0" + " 1-1 01-1" * 5000), REPEATS),
        (words("SORT list BY nosort GET bi*"), REPEATS),
        (words("SORT list BY bi* ALPHA"), REPEATS),
        (words("SORT list BY nosort" + " GET #" * 10_000), REPEATS),
        (words("JSON.MGET" + " json" * 10_000 + " $"), REPEATS),
        (words("JSON.GET json $[0" + ",0" * 10_000 + "]"), REPEATS),
        (words("JSON.GET json" + " $[0]" * 10_000), REPEATS),
        (words("COMMAND INFO" + " acl" * 100_000), REPEATS),
        (words("SRANDMEMBER set -100000"), OUT_OF_RANGE),
        (words("ZRANDMEMBER zset -100000"), OUT_OF_RANGE),
        (words("HRANDFIELD hash -100000 WITHVALUES"), OUT_OF_RANGE),
        (words("VRANDMEMBER vectors -100000"), OUT_OF_RANGE),
    ],
    "Random elements": [
        (words(f"{request} -10000000000"), OUT_OF_RANGE)
        for request in ("SRANDMEMBER set", "ZRANDMEMBER zset", "HRANDFIELD hash", "VRANDMEMBER vectors")
    ],
    "LCS": [(words("LCS big big"), "exceeds proto-max-bulk-len"), (words("LCS long short"), "longer than 4 MB")],
    "ARGETRANGE": [(words("ARGETRANGE array 0 1000000"), "exceeds maximum")],
    "ARGREP": [
        (words("ARGREP array - +" + " EXACT a" * 251), "too many predicates"),
        (words("ARGREP array - + RE " + "a" * 2049), "too long"),
        (words("ARGREP array - + RE " + "(" * 2000), "nest more than"),
    ],
    "JSON nesting": [
        (words("JSON.SET k $ " + "[" * 129 + "]" * 129), "recursion limit"),
        (words("JSON.SET k $ " + "[" * MIB), "ERR"),
        (words("JSON.SET deep $" + "[0]" * 127 + " " + "[" * 128 + "]" * 128), "recursion limit"),
    ],
    "JSONPath": [
        (words("JSON.GET json $[1" + ",1" * 3000 + "][0" + ",0" * 3000 + "]"), "visits more than"),
        (words("JSON.GET json $[?" + "(" * 10_000 + "]"), "less nesting"),
    ],
    "JSON added by one request": [
        (words("JSON.ARRAPPEND json $[1" + ",1" * 2000 + "]", b'"%b"' % BIG), "exceeds maximum allowed size"),
        (words("JSON.STRAPPEND json $[2" + ",2" * 2000 + "]", b'"%b"' % BIG), "exceeds maximum allowed size"),
        (words("JSON.GET deep INDENT", BIG), "exceeds maximum allowed size"),
    ],
    "Bloom or cuckoo filter": [
        (words("BF.RESERVE k 0.0001 1000000000"), "could not create filter"),
        (words("CF.RESERVE k 1000000000"), "Couldn't create"),
    ],
    "Count-min sketch": [
        (words("CMS.INITBYDIM k 100000000 1"), "invalid"),
        (words("CMS.INITBYDIM k 1 30000000"), "invalid"),
    ],
    "Top-k": [
        (words("TOPK.RESERVE k 100000000"), "too much memory"),
        (words("TOPK.RESERVE k 1 100000000 1 0.9"), "too much memory"),
        (words("TOPK.RESERVE k 1 1 30000000 0.9"), "invalid depth"),
    ],
    "Time series query with EMPTY": [(words("TS.RANGE series - + AGGREGATION avg 1 EMPTY"), "more than 1000000 buckets")],
    "Search": [
        (words("FT.SEARCH index", b"x" * 200_000), "longer than 131072 bytes"),
        (words("FT.SEARCH index", b"(" * 100_000), "nested more than 64 levels"),
        (words("FT.SEARCH index", b"x|" * 50_000), "more than 2048 operands"),
        (words("FT.SEARCH index * LIMIT 0 2000000"), "exceeds maximum"),
        (words("FT.AGGREGATE index *" + " FILTER 1" * 200), "limited to 128 steps"),
        (words("FT.CREATE k SCHEMA v VECTOR FLAT 6 TYPE INT8 DIM 40000 DISTANCE_METRIC L2"), "Expected 1 to 32768"),
    ],
    "t-digest compression": [(words("TDIGEST.CREATE k COMPRESSION 5000000"), "allocation failed")],
    "Vector": [
        (words("VADD k FP32", bytes(4 * 65537), b"a"), "invalid vector"),
        (words("VADD k REDUCE 65536 FP32", bytes(4 * 65536), b"a"), "REDUCE times"),
        (words("VADD k VALUES 1 1 a M 4097"), "invalid M"),
        (words("VADD k VALUES 1 1 a EF 1000001"), "invalid EF"),
    ],
    "VSIM filter": [(words("VSIM vectors VALUES 2 1 2 FILTER " + "!" * 100_000 + "1"), "more than 768 operators")],
}

PROTOCOL_EXCEEDED = {
    "Arguments of a request": (b"*9999999999\r\n", b"invalid multibulk length"),
    "Argument length": (b"*1\r\n$536870913\r\n", b"invalid bulk length"),
    "Inline request": (b"x" * 65_600, b"too big inline request"),
}


@contextmanager
def start_capped(directory: Path, extra_bytes: int, *options: str) -> Iterator[ServerProcess]:
    """Start a node that may map only `extra_bytes` more than it has when it is ready."""
    with start("hashslot", directory, *options) as server:
        cap = psutil.Process(server.process.pid).memory_info().vms + extra_bytes
        resource.prlimit(server.process.pid, resource.RLIMIT_AS, (cap, cap))
        yield server
        assert "Traceback" not in server.log_text(), server.log_text()[-3000:]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with start_capped(tmp_path_factory.mktemp("limits"), 600 * MIB) as capped:
        assert not any(
            isinstance(reply, Exception)
            for reply in PipeliningClient(capped.port, allow_errors=True).execute_pipeline(_SETUP)
        )
        yield capped


def run_within_a_second(server: ServerProcess, action: Callable[[], object], what: object) -> object:
    process = psutil.Process(server.process.pid)
    before = sum(process.cpu_times()[:2])
    result = action()
    assert sum(process.cpu_times()[:2]) - before < 1, str(what)[:200]
    return result


def test_every_documented_limit_has_a_test() -> None:
    """The limits of scripts are tested in tests/node/scripts, and those that are settings with their settings."""
    rows = re.findall(r"^\| ([^|]+) \| ([^|]+) \|", (ROOT / "docs" / "limits.md").read_text(), re.M)[2:]
    fixed = {name for name, value in rows if not name.startswith("Script") and not value.startswith("set by")}
    assert fixed == {*EXCEEDED, *PROTOCOL_EXCEEDED, "Request before AUTH", "Replies of a transaction"}


@pytest.mark.parametrize("limit", EXCEEDED)
def test_request_past_a_limit_gets_an_error_within_a_second(server: ServerProcess, limit: str) -> None:
    client = PipeliningClient(server.port, allow_errors=True)
    for request, text in EXCEEDED[limit]:
        reply = run_within_a_second(server, lambda request=request: client.execute_pipeline([request])[0], request[:4])
        assert isinstance(reply, hiredis.ReplyError) and text in str(reply), (str(request[:4])[:100], str(reply)[:200])
    assert client.execute("EXISTS", "k", "to") == 0


def test_transaction_with_excessive_replies_still_makes_its_changes(tmp_path: Path) -> None:
    """Its reads would need 8 GB. The time is not checked, because most of it goes into sending the first 256 MB."""
    with start_capped(tmp_path, 1500 * MIB) as server:
        client = PipeliningClient(server.port, allow_errors=True)
        client.execute("SET", "big", b"v" * (8 * MIB))
        queued = [*[words("GET big")] * 1000, words("GETEX big EX 1000"), words("INCR counter")]
        *reads, dropped, counter = client.execute_pipeline([words("MULTI"), *queued, words("EXEC")])[-1]
        assert 32 <= sum(isinstance(reply, bytes) for reply in reads) <= 36 and "did not run" in str(reads[-1])
        assert "dropped after it ran" in str(dropped) and counter == 1 and client.execute("TTL", "big") > 0


@pytest.mark.parametrize(("limit", "size"), [(3 * MIB, 4 * MIB), (3 * MIB, 3 * MIB + 100), (150_000, 160_000)])
def test_request_above_maxmemory_clients_always_closes_its_connection(tmp_path: Path, limit: int, size: int) -> None:
    with start("hashslot", tmp_path, "--maxmemory-clients", str(limit)) as server:
        for _ in range(5):
            with pytest.raises(ConnectionError):
                PipeliningClient(server.port, allow_errors=True).execute("SET", "k", b"v" * size)
        exempt = PipeliningClient(server.port, allow_errors=True)
        assert exempt.execute("CLIENT", "NO-EVICT", "ON") == b"OK" and exempt.execute("EXISTS", "k") == 0
        assert exempt.execute("SET", "k", b"v" * size) == b"OK"


def send_raw(server: ServerProcess, data: bytes) -> bytes:
    with socket.create_connection(("127.0.0.1", server.port), 20) as client:
        client.sendall(data)
        return client.recv(1000)


@pytest.mark.parametrize("limit", PROTOCOL_EXCEEDED)
def test_input_past_a_protocol_limit_is_refused(server: ServerProcess, limit: str) -> None:
    data, text = PROTOCOL_EXCEEDED[limit]
    assert text in run_within_a_second(server, lambda: send_raw(server, data), limit)


def test_large_request_before_auth_is_refused(tmp_path: Path) -> None:
    with start("hashslot", tmp_path, password="secret") as server:
        assert b"unauthenticated multibulk length" in send_raw(server, b"*11\r\n")
        assert b"unauthenticated bulk length" in send_raw(server, b"*1\r\n$16385\r\n")


@pytest.mark.parametrize(
    "pattern", [b"[a-z]" * 200_000, b"a*" * 200_000, b"*" + b"v" * 3000 + b"x*", b"[" + b"a-z" * 200_000]
)
def test_long_glob_pattern_is_answered_within_a_second(server: ServerProcess, pattern: bytes) -> None:
    client = PipeliningClient(server.port, allow_errors=True)
    for request in (["KEYS", pattern], ["SSCAN", "set", 0, "MATCH", pattern], ["CONFIG", "GET", pattern]):
        assert run_within_a_second(server, lambda request=request: client.execute(*request), request[0]) in ([], [b"0", []])


def test_largest_picture_is_drawn_within_a_second(server: ServerProcess) -> None:
    assert run_within_a_second(
        server,
        lambda: PipeliningClient(server.port, allow_errors=True).execute("LOLWUT", "VERSION", 5, 1000, 1, 200),
        "LOLWUT",
    )


def test_no_numeric_argument_makes_a_command_slow(tmp_path: Path) -> None:
    """Each number in a valid request for each command is replaced with extreme values, one at a time."""
    extremes = [b"%d" % number for number in (2**31 - 1, 2**40, 2**63 - 1, -(2**31), -(2**63) + 1, -(2**63), 2**64 - 1)]
    with start_capped(tmp_path, 600 * MIB, "--proto-max-bulk-len", "1mb") as server:
        client = PipeliningClient(server.port, allow_errors=True)
        session = RowSession(client)
        for row in (DATA_ROWS | MODULE_ROWS).values():
            if row.fails or " | " in row.text or row.text.startswith(("BL", "BR", "BZ")):
                continue  # An extreme timeout would block.
            run = RowRun(row, 10 if "#" in row.text else 100)
            session.create_keys(run.keys, run.size)
            request = [arg.encode() for arg in run.list_requests()[0]]
            for counted in (request, [*request, b"1"], [*request, b"COUNT", b"1"]):
                positions = [at for at, arg in enumerate(counted) if arg.lstrip(b"-").isdigit()]
                variants = [[*counted[:at], extreme, *counted[at + 1 :]] for at in positions for extreme in extremes]
                replies = run_within_a_second(server, lambda variants=variants: client.execute_pipeline(variants), counted)
                assert not any("internal error" in str(reply) for reply in replies if isinstance(reply, Exception)), counted


def test_failed_large_allocation_gives_oom_and_changes_nothing(tmp_path: Path) -> None:
    with start_capped(tmp_path, 200 * MIB) as server:
        client = PipeliningClient(server.port, allow_errors=True)
        client.execute("SET", "old", "text")
        for request in (
            "SETRANGE new 536870911 x",
            "SETRANGE old 536870911 x",
            "SETBIT old 4294967295 1",
            "CF.RESERVE new 500000000",
        ):
            assert str(client.execute(*request.split())).startswith("OOM"), request
        assert (
            client.execute("GET", "old") == b"text"
            and client.execute("DBSIZE") == 1
            and client.execute("SET", "new", 1) == b"OK"
        )


@pytest.mark.skipif(not NATIVE, reason="only the native engine keeps a reserve")
@pytest.mark.parametrize(
    "template", ["MSET {0}a V {0}b V {0}c V", "HSET {0} a V b V c V", "RPUSH {0} V V V", "ARSET {0} 0 V V V"]
)
def test_node_that_runs_out_of_address_space_refuses_whole_writes_and_recovers(tmp_path: Path, template: str) -> None:
    with start_capped(tmp_path, 40 * MIB) as server:
        client, accepted = PipeliningClient(server.port, allow_errors=True), 0
        for number in range(10_000):
            reply = client.execute(*(b"v" * 5000 if word == "V" else word for word in template.format(number).split()))
            if isinstance(reply, hiredis.ReplyError):
                break
            accepted += 3 if template.startswith("MSET") else 1
        assert str(reply).startswith("OOM") and client.execute("DBSIZE") == accepted > 1000
        client.execute("FLUSHALL")
        server.until(lambda: client.execute("SET", "k", 1) == b"OK", "accepting writes")
        assert client.execute("DBSIZE") == 1
