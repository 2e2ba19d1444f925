"""The reader detects each format, gives the same records however a file was saved, and names a line that it cannot read."""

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

from hashslot.formats.tag_rules import TagRules
from hashslot.node.text.quoting import quote_bytes
from hashslot.placement.slot_loads import SlotLoads
from hashslot.plan.operations import group_operations
from hashslot.plan.reading.files import split_lines
from hashslot.plan.reading.monitor_log import split_quoted
from hashslot.plan.reading.sources import WorkloadSource
from hashslot.plan.records import SCRIPT_CLIENT, KeyCount, LoggedRequest, PlanError, StoredKey, TracedRequest
from hashslot.plan.totals.workload import WorkloadTotals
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
        lambda text: gzip.compress(text.replace("\n", "\r\n").encode("utf-8-sig")),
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
        "Warning: Using a password with '-a' may not be safe.\na:1\na:1\nb c\n",
        " KEY \r\n a:1\r\n\r\na:1 \r\nb c",
        "sep=,\nkey,count\na:1,2\nb c,1\n",
        "key\tcount\ra:1\t2\r\rb c\t1",
        ';\nKey; Count\n"a:1"; 2\nb c;1\n;\n',
        "key,hits\na:1,1\nb c,1\nkey,hits\na:1,1\n",
        "count,type,key\n2,hash,a:1\n1,set,b c\n",
        'count key\n      2 a:1  \n      1 "b c"\n      3 total\n',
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
    assert read('key\n1) "a"\n"caf\\xc3\\xa9"\n') == [KeyCount(b"a", 1), KeyCount("café".encode(), 1)]
    assert read("id,key,ttl\n1,a,60\n") == [KeyCount(b"a", 1)]
    assert read("Key Name,Request Count\na,7\n") == [KeyCount(b"a", 7)]
    assert read("key\nroom 1\nroom 2\n") == [KeyCount(b"room 1", 1), KeyCount(b"room 2", 1)]
    assert read("key,n\na,5\ntotal,2\n") == [KeyCount(b"a", 5), KeyCount(b"total", 2)]
    assert read("key\nGET /a\ntotal\nGET /b\n") == [KeyCount(b"GET /a", 1), KeyCount(b"total", 1), KeyCount(b"GET /b", 1)]
    assert read("{a}b\nREDIS0011:x\n") == [KeyCount(b"{a}b", 1), KeyCount(b"REDIS0011:x", 1)]


@pytest.mark.parametrize("header", [b"key", b'"key"', b"key,n"])
def test_cells_are_read_as_csv_and_keep_their_bytes(read: Read, header: bytes) -> None:
    keys = [b"a,b", b"two\r\nlines", b'say "x"', b"App\\Models\\User:1", b"\xff\0\x85\xa0"]
    rows = [b'"%b"%b' % (key.replace(b'"', b'""'), b",1" if b"," in header else b"") for key in keys]
    assert read(b"\n".join([header, *rows])) == [KeyCount(key, 1) for key in keys]


def test_long_table_does_not_depend_on_where_blocks_end(read: Read) -> None:
    keys = [b"%d\r\n" % number for number in range(60_000)]
    assert [record.key for record in read(b"key\r\n" + b"".join(b'"%b"\r\n' % key for key in keys))] == keys


def test_unused_columns_are_named(tmp_path: Path) -> None:
    (tmp_path / "input").write_text("time,key,key_size,Size (KB)\n1,a,60,2\n")
    source = WorkloadSource(tmp_path / "input")
    assert list(source.read()) == [TracedRequest(b"a", 1, b"GET", 0)]
    assert source.notes == ["unused columns: key_size, Size (KB)"]


TRACE = [("set", "a:1", 70), ("get", "a:1", 70), ("get", "b", 0), ("delete", "a:1", 0), ("set", "b", 5)]


@pytest.mark.parametrize(
    ("header", "row"),
    [
        ("key,op,size,op_count,key_size", "{key},{OP},{size},1,40"),
        ("op_time,key,key_size,op,op_count,size,cache_hits,ttl", "60403847{n},{key},40,{OP},1,{size},0,7200"),
        ("Timestamp;Op;Key;Size", "2026-01-01T10:00:0{n}Z;{op};{key};{size}"),
        ("timestamp,anonymized key,key size,value size,client id,operation,TTL", "{n},{key},40,{size},7,{op},0"),
        ("", "{n},{key},40,{size},7,{op},0"),
        ("# time, object, size, next_access_vtime", "{n}, {key}, {size}, -1"),
        ("timestamp,cacheKey,objectSize", "3/4/2026 10:0{n},{key},{size}"),
        ("Time (ms)|Key|Size (bytes)", "{n}|{key}|{size}"),
        ("time key value-size", "{n} {key} {size}"),
        ("op\tkey", "{OP}\t{key}"),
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
    assert read("op,key\nR,a\nhset,a\n") == [TracedRequest(b"a", 1, b"GET", 0), TracedRequest(b"a", 1, b"SET", 0)]
    assert read("0,a,b,3,9,1,gets,0\n") == [TracedRequest(b"a,b", 1, b"GET", 9)]


@pytest.mark.parametrize("text", ["time,op,key,size\n1,get,a,9\nTotal,,,9\n", "key,time,size\na,1,9\nTotal,,9\n"])
def test_total_of_a_trace_is_left_out(read: Read, text: str) -> None:
    assert read(text) == [TracedRequest(b"a", 1, b"GET", 9)]


def test_columns_key_and_size_win_over_other_names_for_them(read: Read) -> None:
    assert read("object,key,size\nhash,a,10\nhash,b,20\n") == [StoredKey(0, b"a", 10), StoredKey(0, b"b", 20)]
    assert read("time,object,key,value_size,size\n1,hash,a,10,70\n") == [TracedRequest(b"a", 1, b"GET", 70)]


def test_list_with_counts_is_no_trace_although_it_has_times(read: Read) -> None:
    assert read("key,calls,time\na,5,0.3\nb,2,0.1\n") == [KeyCount(b"a", 5), KeyCount(b"b", 2)]


def test_size_of_a_key_that_repeats_counts_once_with_a_note(tmp_path: Path) -> None:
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
    ("data", "header"),
    [
        ("3/4/2026 10:01,hot\n", "time,key,size"),
        ("time,redis_key\n2026-03-04,hot\n", "time,key,size"),
        ("04.03.2026 10:01;hot\n", "time;key;size"),
        ("1 1 120\n2 1 120\n", "time key size"),
        ("1700000000|get|a\n", "time|key|size"),
        ("a\t1\nb\t2\n", "key\tcount"),
        ('"a","1"\n"b","2"\n', "key,count"),
        ("user:1,\nuser:2,\n", "key,count"),
        ("name,type\na,hash\n", "key,count"),
        ("      2 a\n      1 b\n", "count key"),
    ],
)
def test_table_without_a_known_header_is_refused_with_one_to_add(read: Read, data: str, header: str) -> None:
    with pytest.raises(PlanError, match="line 1 seems to start a table") as refusal:
        read(data)
    assert f"`{header}`" in str(refusal.value)


def test_slot_statistics_are_detected(read: Read) -> None:
    (record,) = read(json.dumps({"slots": {"a": [[0, 1]]}, "costs": {"key-count": {"1": 5}}}, indent=1))
    assert isinstance(record, SlotLoads) and (record.slots, record.costs["keys"][:3]) == ({"a": [0, 1]}, [0, 5, 0])


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (f"{LOG}something else\n{LOG}", "line 5 is not a line of MONITOR"),
        (LOG[:-4] + "\n" + LOG, "line 4 is not a line of MONITOR"),
        (LOG.replace('"GET" ', '"GET"\xa0'), "line 2 .*no-break space"),
        (LOG.replace('"x"', '"\\q"'), "line 3 is not"),
        ("".join(f"redis-1 | {line}\n" for line in LOG.splitlines()), "line 1 is not a line of MONITOR"),
        ("NOAUTH Authentication required.\n", "line 1 shows that MONITOR did not run: NOAUTH"),
        ("GET a\nSET b c\n", "line 1 seems to start a table"),
        ("1:M 01 Jan 2026 10:00:00.000 * Ready to accept connections\n", "a server's own log"),
        ("# Workload A\nrecordcount=1000\nreadproportion=0.5\n", "YCSB"),
        ("key,n\na,1\nb,2\nc\nd,4\n", "line 4 does not fit a key list with counts"),
        *((f"key;n\na;{count}\n", "line 2 does not fit") for count in ("1;2", "1.234", "-1", "n/a", "1\xa0250", "1.2E+04")),
        ("op,key\nget,a\nfrob,b\n", "line 3 does not fit a request trace"),
        ("op,key\nget,\n", "line 2 does not fit a request trace"),
        ('op,key\nget,a\nget,"b\nget,c\n', "line 3 is not valid CSV"),
        ('"App\\Models"\n', "(?s:.*)If the file is CSV"),
        ("My trace\ntime,op,key\n5,get,a\n", "line 2 looks like a table's header"),
        ("Keys\nkey,count\na,5\n", "line 2 looks like a table's header"),
        ("Shop export\nkey\na\n", "line 2 looks like a table's header"),
        ("  key   \n--------\n user:1\n(1 row)\n", "line 2 is the border"),
        ("a\n" + "b," * 300_000, "line 2 is longer than 131,072 bytes"),
        *((text.encode(name), "UTF-16") for text in ("a\nb\n", LOG) for name in ("utf-16", "utf-16-le", "utf-16-be")),
        (b"key\n" + b"a\n" * 140_000 + "b\nc\n".encode("utf-16"), "UTF-16"),
        (b"PK\x03\x04....", "save the sheet as CSV"),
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
