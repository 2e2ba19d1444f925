"""The reader detects each format, gives the same records however a file was saved, and names a line that it cannot read."""

from __future__ import annotations

import bz2
import gzip
import json
import lzma
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.node.text.quoting import quote_bytes
from hashslot.plan.files import split_lines
from hashslot.plan.monitor_log import split_quoted
from hashslot.plan.operations import group_operations
from hashslot.plan.records import SCRIPT_CLIENT, KeyCount, LoggedRequest, PlanError, SlotStatistics, StoredKey, TracedRequest
from hashslot.plan.sources import WorkloadSource
from hashslot.plan.tags import TagRules
from hashslot.plan.workload import WorkloadTotals
from tests.hashslot.plan.logs import format_log

LOG = format_log("SET café 'a \"b\" c'", "[2 [::1]:5000] GET ' '", "[0 lua] get x", "[0 unix:/tmp/my redis.sock] PING")
Read = Callable[[str | bytes], list[Any]]


@pytest.fixture
def read(tmp_path: Path) -> Read:
    def write_and_read(data: str | bytes) -> list[Any]:
        (tmp_path / "input").write_bytes(data.encode() if isinstance(data, str) else data)
        return list(WorkloadSource(tmp_path / "input").read())

    return write_and_read


def test_log_gives_time_database_client_and_arguments(read: Read) -> None:
    requests = read(LOG)
    assert requests[0] == LoggedRequest(1, 1_700_000_000, 0, b"127.0.0.1:5000", [b"SET", "café".encode(), b'a "b" c'])
    assert (requests[1].database, requests[1].client, requests[1].args) == (2, b"[::1]:5000", [b"GET", b" "])
    assert [request.client == SCRIPT_CLIENT for request in requests] == [False, False, True, False]


@settings(max_examples=300, deadline=None)
@given(st.lists(st.binary(max_size=6) | st.text('\\" xn0]', max_size=6).map(str.encode), min_size=1, max_size=4))
def test_any_arguments_survive_quoting(args: list[bytes]) -> None:
    assert split_quoted(b"head " + b" ".join(map(quote_bytes, args))) == (b"head ", args)


@pytest.mark.parametrize(
    "save",
    [
        lambda text: gzip.compress(text.encode()),
        lambda text: bz2.compress(text.encode(), 1),
        lambda text: lzma.compress(text.encode()),
        lambda text: gzip.compress(text.replace("\n", "\r\n").encode("utf-16")),
        lambda text: text.encode("utf-16-be"),
        lambda text: text.encode("utf-8-sig"),
        lambda text: text.replace("\n", "\r"),
        lambda text: text.replace("\n", " \n\n").rstrip(),
        lambda text: "+OK\r\n" + "".join(f"+{line}\r\n" for line in text.splitlines()),
        lambda text: f"{text}command terminated with exit code 124\n",
        lambda text: f"{text}1700000001.0 [0 1\nConnection to host closed.\n",
        lambda text: f"127.0.0.1:6379> monitor\nOK\n{text}^C\n(12.50s)\nError: Server closed the connection\n",
    ],
)
def test_log_gives_the_same_requests_however_it_was_saved(read: Read, save: Callable[[str], str | bytes]) -> None:
    assert [request.args for request in read(save(LOG))] == [request.args for request in read(LOG)]


@pytest.mark.parametrize("size", [1, 2, 3, 5])
def test_lines_do_not_depend_on_where_blocks_end(size: int) -> None:
    data = b"one\r\ntwo\n\nthree\rfour\r\r\nfive"
    assert list(split_lines(data[at : at + size] for at in range(0, len(data), size))) == data.splitlines()


def test_last_line_that_was_cut_off_is_left_out_with_a_note(tmp_path: Path) -> None:
    (tmp_path / "log").write_text(LOG[:-4])
    source = WorkloadSource(tmp_path / "log")
    assert len(list(source.read())) == 3 and source.notes == ["the last line, 4, is incomplete and was left out"]


def test_log_can_be_cut_at_any_byte_of_its_last_line(tmp_path: Path) -> None:
    for last in (format_log("SET é 1"), format_log("EVAL s 2 a b"), format_log("XREAD COUNT 1 STREAMS a 0")):
        for length in range(1, len(last) + 1):
            (tmp_path / "log").write_text(format_log("GET a") + last[:length])
            source = WorkloadSource(tmp_path / "log")
            assert list(group_operations(source.read())) and bool(source.notes) == (length < len(last))


@pytest.mark.parametrize(
    "text",
    [
        "a:1\na:1\nb c\n",
        'key\n"a:1"\n"a:1"\n"b c"\n',
        '1) "a:1"\n2) "a\\x3a1"\n3) "b c"\n',
        "a:1,2\nb c,1\n",
        "sep=,\nkey,count\na:1,2\nb c,1\n",
        "a:1\t2\n\nb c\t1",
        'Key; Count\n"a:1"; 2\nb c;1\n;\n',
        "name,hits\na:1,1\nb c,1\na:1,1\n",
        "count,type,key\n2,hash,a:1\n1,set,b c\n",
        'a:1 2\n"b c" 1\n',
        "      2 a:1\n      1 b c\n",
        "      2 a:1  \n      1 b c \n      3 total\n",
        "a:1 \na:1  \nb c \n",
        "key,count\na:1,2\nb c,1\nTotal,3\n",
    ],
)
def test_key_list_gives_the_same_counts_in_every_form(read: Read, text: str) -> None:
    assert sorted(record.key for record in read(text) for _ in range(record.requests)) == [b"a:1", b"a:1", b"b c"]


def test_header_declares_sizes_or_keys_that_look_like_counts(read: Read) -> None:
    assert read("database,key,size_in_bytes\n0,a,70\n") == [StoredKey(0, b"a", 70)]
    assert read("db,key,count\ndb3,a,2\n") == [KeyCount(b"a", 2), StoredKey(3, b"a", 0)]
    assert read("key\nredis_version:7\n") == [KeyCount(b"redis_version:7", 1)]
    assert read("key\nroom 1\nroom 2\n") == [KeyCount(b"room 1", 1), KeyCount(b"room 2", 1)]
    assert read("a,5\ntotal,2\n") == [KeyCount(b"a", 5), KeyCount(b"total", 2)]
    assert read("GET /a\ntotal\nGET /b\n") == [KeyCount(b"GET /a", 1), KeyCount(b"total", 1), KeyCount(b"GET /b", 1)]
    assert read("{a}b\nREDIS0011:x\n") == [KeyCount(b"{a}b", 1), KeyCount(b"REDIS0011:x", 1)]


TRACE = [("set", "a:1", 70), ("get", "a:1", 70), ("get", "b", 0), ("delete", "a:1", 0), ("set", "b", 5)]


@pytest.mark.parametrize(
    ("header", "row"),
    [
        ("key,op,size,op_count,key_size", "{key},{OP},{size},1,40"),
        ("op_time,key,key_size,op,op_count,size,cache_hits,ttl", "60403847{n},{key},40,{OP},1,{size},0,7200"),
        ("Timestamp;Op;Key;Size", "2026-01-01T10:00:0{n}Z;{op};{key};{size}"),
        ("timestamp,anonymized key,key size,value size,client id,operation,TTL", "{n},{key},40,{size},7,{op},0"),
        ("", "{n},{key},40,{size},7,{op},0"),
        ("", "170000000{n}.5\t{op}\t{key}\t{size}"),
        ("", "2026-01-01 10:00:0{n} {OP} {key} {size}"),
        ("# time, object, size, next_access_vtime", "{n}, {key}, {size}, -1"),
        ("key,size", "{key},{size}"),
        ("", "170000000{n} {key}"),
        ("", "{OP} {key}"),
        ("", "{op},{key}"),
        ("", "170000000{n}|{op}|{key}"),
        ("", "0.0{n} {key}"),
        ("", "1{n} {key}"),
    ],
)
def test_trace_gives_a_request_for_each_row(read: Read, header: str, row: str) -> None:
    rows = [row.format(n=n, op=op, OP=op.upper(), key=key, size=size) for n, (op, key, size) in enumerate(TRACE)]
    has_operations, has_sizes = "{op}" in row.lower(), "{size}" in row
    assert read("\n".join([header, *rows])) == [
        TracedRequest(key.encode(), 1, op[:3].upper().encode() if has_operations else b"GET", size if has_sizes else 0)
        for op, key, size in TRACE
    ]


def test_trace_may_have_counts_redis_commands_and_commas_in_keys(read: Read) -> None:
    assert read("key,op,op_count\n7,HSET,3\n") == [TracedRequest(b"7", 3, b"SET", 0)]
    assert read("R,a\nhset,a\n") == [TracedRequest(b"a", 1, b"GET", 0), TracedRequest(b"a", 1, b"SET", 0)]
    assert read("0,a,b,3,9,1,gets,0\n") == [TracedRequest(b"a,b", 1, b"GET", 9)]
    assert read("1668757755,5\n1668757756,2\n") == [KeyCount(b"1668757755", 5), KeyCount(b"1668757756", 2)]


def test_columns_key_and_size_win_over_other_names_for_them(read: Read) -> None:
    assert read("object,key,size\nhash,a,10\nhash,b,20\n") == [StoredKey(0, b"a", 10), StoredKey(0, b"b", 20)]
    assert read("time,object,key,value_size,size\n1,hash,a,10,70\n") == [TracedRequest(b"a", 1, b"GET", 70)]


@pytest.mark.parametrize(
    ("data", "keys"),
    [
        ("key,count,method\n/a,5,GET\n/a,2,HEAD\n", [b"/a", b"/a"]),
        ("key,calls,time\na,5,0.3\nb,2,0.1\n", [b"a", b"b"]),
        ("      5 GET /a\n      2 GET /b\n", [b"GET /a", b"GET /b"]),
        ("v:2026-01-01 10:00:00,5\nv:2026-01-01 10:01:00,2\n", [b"v:2026-01-01 10:00:00", b"v:2026-01-01 10:01:00"]),
        ("  5 v:2026-01-01 10:00:00\n  2 v:2026-01-01 10:01:00\n", [b"v:2026-01-01 10:00:00", b"v:2026-01-01 10:01:00"]),
    ],
)
def test_list_with_counts_is_no_trace_although_it_has_times_or_operations(read: Read, data: str, keys: list[bytes]) -> None:
    assert read(data) == [KeyCount(keys[0], 5), KeyCount(keys[1], 2)]


def test_size_of_a_key_that_repeats_late_counts_once_with_a_note(tmp_path: Path) -> None:
    (tmp_path / "input").write_text("key,size\n" + "".join(f"k{number % 300},10\n" for number in range(400)))
    source = WorkloadSource(tmp_path / "input")
    assert sum(record.memory for record in source.read()) == 3000
    assert source.notes[0].startswith("100 rows repeat a key")


@pytest.mark.parametrize("max_keys", [100, 10_000])
def test_size_counts_once_in_all_traces_even_if_the_table_forgets_keys(tmp_path: Path, max_keys: int) -> None:
    rows = (f"get,k{number % 2000},{0 if number < 2000 else 10}\n" for number in range(6000))
    (tmp_path / "input").write_text("op,key,size\n" + "".join(rows))
    workload = WorkloadTotals(TagRules(), max_keys)
    for _ in range(2):
        workload.add_source(WorkloadSource(tmp_path / "input"))
    assert (workload.requests, sum(workload.keys.sum_slots()["memory"])) == (12_000, 20_000)


@pytest.mark.parametrize(
    ("data", "message"),
    [
        ("0,1305,737,13\n0,99,10,-1\n1,7,5,2\n", "seems to be a request trace"),
        ("READ usertable user1 [ <all fields>]\n", "seems to be a request trace"),
        ("when,op,id\n5,get,a\n6,set,b\n", "seems to be a request trace"),
        ("when,name\n1700000000,a\n1700000001,b\n", "seems to be a request trace"),
        ("1,a,70\n2,b,50\n", "seems to be a request trace"),
        ("get,a,70\nget,b,50\n", "seems to be a request trace"),
        ("1700000000,get,1234567001,70\n1700000001,get,1234567002,50\n", "seems to be a request trace"),
        ("get,1234567001,70\nget,1234567002,50\n", "seems to be a request trace"),
        ("LLEN a\nGET b\n", "a command without MONITOR's time"),
        ("op,key\nget,a\nfrob,b\n", "line 3 does not fit a request trace"),
        ('get,a\nget,"b\nget,c\n', "line 2 does not fit a request trace"),
        ("op,key\nget,\n", "line 2 does not fit a request trace"),
        ("My trace\ntime,op,key\n5,get,a\n", "line 2 looks like a table's header"),
        ("# Workload A\nrecordcount=1000\nreadproportion=0.5\n", "YCSB"),
    ],
)
def test_unclear_trace_is_refused_even_if_doubtful_lines_would_count_as_keys(
    tmp_path: Path, data: str, message: str
) -> None:
    (tmp_path / "input").write_text(data)
    with pytest.raises(PlanError, match=message):
        list(WorkloadSource(tmp_path / "input", assumes_keys=True).read())


def test_slot_statistics_are_detected(read: Read) -> None:
    (record,) = read(json.dumps({"slots": {"a": [[0, 1]]}, "costs": {"key-count": {"1": 5}}}, indent=1))
    assert isinstance(record, SlotStatistics) and (record.slots, record.costs["key-count"][:3]) == ({"a": [0, 1]}, [0, 5, 0])


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (f"{LOG}something else\n{LOG}", "line 5 is not a line of MONITOR"),
        (LOG[:-4] + "\n" + LOG, "line 4 is not a line of MONITOR"),
        (LOG.replace('"GET" ', '"GET"\xa0'), "line 2 .*no-break space"),
        (LOG.replace('"x"', '"\\q"'), "line 3 is not"),
        ("".join(f"redis-1 | {line}\n" for line in LOG.splitlines()), "line 1 is not a line of MONITOR"),
        ("NOAUTH Authentication required.\n", "line 1 shows that MONITOR did not run: NOAUTH"),
        ("GET a\nSET b c\n", "line 1 is a command without MONITOR's time"),
        ("1:M 01 Jan 2026 10:00:00.000 * Ready to accept connections\n", "a server's own log"),
        ("Some text that is no log\n", "line 1 is neither"),
        ("a,1\nb,2\nc\nd,4\n", "line 3 does not fit a key list with counts"),
        ("a,1\nb,1,234\n", "line 2 does not fit"),
        ("a;1.234\nb;2.000\n", "line 1 does not fit"),
        ("a,-1\n", "line 1 does not fit"),
        ("a,n/a\nb,2\nc,3\n", "line 1 does not fit"),
        ("a;1\xa0250\nb;1.2E+04\n", "line 1 does not fit"),
        ("room 1\nroom 2\n", "line 1 may be a key, or a key and its count"),
        ("tile:1,1\ntile:1,2\n", "line 1 may be a key, or a key and its count"),
        ("5,a\n7,b\n", "table without a header"),
        ("key,type\na,hash\n", "names no column `count` or `size`"),
        ("a\n" * 300 + LOG, "line 301 does not fit a key list"),
        (Random(1).randbytes(5000), "binary data"),
        ('{"command": "GET"}\n{"command": "SET"}\n', "no slot statistics .*line 2"),
        ('{"slots": {"a": [[0, 99999999999]]}, "costs": {}}', "slots below 16384"),
        (gzip.compress(LOG.encode())[:-10], "cannot be read"),
        (b"\x28\xb5\x2f\xfd....", "zstd -dc"),
        (b"REDIS0011\xfa\x09redis", "RDB ends too early"),
        (b"*1\r\n$4\r\nPING\r\nnonsense\r\n", "corrupt after command 1"),
    ],
    ids=lambda value: value[:30] if isinstance(value, str) else "binary",
)
def test_input_that_is_not_understood_is_an_error_that_names_the_cause(read: Read, data: str | bytes, message: str) -> None:
    with pytest.raises(PlanError, match=f"input: .*{message}"):
        read(data)


def test_missing_file_and_password_in_an_address(tmp_path: Path) -> None:
    with pytest.raises(PlanError, match="no such file"):
        WorkloadSource(tmp_path / "missing.log")
    with pytest.raises(PlanError, match="not an AOF"):
        list(WorkloadSource(tmp_path).read())
    assert WorkloadSource("redis://me:secret@127.0.0.1:7000/0").name == "127.0.0.1:7000"


def test_key_list_is_read_if_only_its_first_key_is_a_number(read: Read) -> None:
    assert read("42\nuser:1\nuser:2\n") == [KeyCount(key, 1) for key in (b"42", b"user:1", b"user:2")]
