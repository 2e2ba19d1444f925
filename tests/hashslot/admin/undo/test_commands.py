"""`history` and `undo` in the cases that the generated test (tests/system/restores) does not reach."""

import itertools
import json
import re
import shlex
import shutil
import threading
import time
from contextlib import nullcontext
from random import Random

import pytest

from hashslot.admin.undo import operation
from tests.support.admin_tool import run
from tests.support.faults.clocks import pass_second
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until

pytestmark = pytest.mark.real


class Shard:
    """A cluster of one shard, with or without a replica."""

    def __init__(self, nodes):
        self.nodes, self.server = nodes, nodes.servers[0]
        self.client = self.server.client

    def send(self, requests):
        for request in requests.split("; "):
            self.server.execute(*request.split())

    def damage(self, requests):
        """Send `requests` in seconds of their own, and note the options that select those."""
        since = pass_second()
        self.send(requests)
        self.times = "--since", since, "--until", pass_second()

    def undo(self, *options, status=0, directory=None):
        directory = directory or self.nodes.directory
        return run("undo", self.server.address, directory, *self.times, "--yes", *options, status=status).output

    def history(self, *options):
        return run("history", self.nodes.directory, "--since", self.times[1], *options).stdout


def start_cluster(directory, nodes=1):
    settings = {"appendonly": "yes", "appendfsync": "always"}
    return ProcessCluster(directory, ["hashslot"] * nodes, primaries=1, slots=[(0, 16383)], settings=settings)


@pytest.fixture(scope="module")
def shard(tmp_path_factory):
    with start_cluster(tmp_path_factory.mktemp("cluster")) as nodes:
        yield Shard(nodes)


def test_history_prints_the_command_that_undoes_its_writes_and_undo_the_one_that_takes_it_back(shard):
    shard.send("HSET order:1 total 5; HSET order:2 total 7")
    shard.damage("HSET order:1 total 0; HSET order:2 seen 1; HSET order:2 total 0; SET order:\x1b[2J " + "x" * 999)
    rows = [[cell.strip() for cell in line.split("|")] for line in shard.history().splitlines()[2:5]]
    assert sorted(row[2:6] for row in rows)[:2] == [["HSET", "order:*", "seen", "1"], ["HSET", "order:*", "total", "2"]]
    listing = shard.history("--list")
    assert "\x1b" not in listing and "x" * 41 not in listing
    listed = json.loads(shard.history("--match", "order:2", "--json"))["writes"]
    assert [write["arguments"] for write in listed] == [["order:2", "seen", "1"], ["order:2", "total", "0"]]

    command = shlex.split(shard.history("--match", "order:*", "--args", "total 0").splitlines()[-1])
    assert "'order:1' | total 0  | total 5" in run(*command[2:], input="n\n", status=1).output
    assert shard.client.hget("order:1", "total") == b"0"
    output = run(*command[2:], input="y\n").output
    assert shard.client.hgetall("order:2") == {b"total": b"7", b"seen": b"1"}
    run(*shlex.split(output.splitlines()[-1])[2:], "--yes")
    assert shard.client.hgetall("order:2") == {b"total": b"0", b"seen": b"1"}


def test_plan_says_what_it_leaves_out(shard):
    shard.send("; ".join(f"SET cart:{number} 1" for number in range(8)))
    shard.damage("; ".join(f"DEL cart:{number}" for number in range(7)) + "; EXPIRE cart:7 999")
    output = shard.undo("--dry-run")
    assert "\nand 3 more\n" in output
    output = shard.undo("--dry-run", "--command", "PEXPIREAT")
    assert re.search(r"'cart:7' \| TTL \d+ s +\| no TTL", output)
    assert "the good ones too" in shard.history() and "the good ones" not in shard.history("--command", "DEL")


@pytest.mark.parametrize("wrapper", ["{}", "MULTI; {}; EXEC"])
def test_write_that_has_changed_nothing_only_because_of_the_damage_takes_effect(shard, wrapper):
    shard.send("FLUSHALL; SET {n}gone 1; SET {n}ttl 1; HSET {n}hash a 1 b 2; RPUSH {n}cap c b a; RPUSH {n}new old")
    shard.send("RPUSH {n}jobs j1 j2")
    shard.damage("DEL {n}gone {n}ttl {n}hash {n}cap {n}new {n}jobs; SADD {n}set m")
    later = "DEL {n}gone; EXPIRE {n}ttl 500; HDEL {n}hash a; LPUSH {n}cap d; LTRIM {n}cap 0 1; SADD {n}set m; LPOP {n}jobs"
    shard.send(wrapper.format(later + "; DEL {n}new; RPUSH {n}new fresh"))
    expiry_s = time.time() + 500
    assert "DEL (no-op)" in shard.history("--match", "{n}gone")
    pass_second()
    output, client = shard.undo(), shard.client
    assert "No-ops: in 6 keys" in output and "Conflict" not in output
    assert not client.exists("{n}gone") and expiry_s - 0.5 < client.pexpiretime("{n}ttl") / 1000 <= expiry_s
    assert client.hkeys("{n}hash") == [b"b"] and client.smembers("{n}set") == {b"m"}
    lists = [client.lrange(f"{{n}}{name}", 0, -1) for name in ("cap", "new", "jobs")]
    assert lists == [[b"d", b"c"], [b"fresh"], [b"j1", b"j2"]]


@pytest.mark.parametrize("wrapper", ["{}", "MULTI; {}; EXEC"])
def test_write_that_has_skipped_only_the_damaged_fields_or_entries_reaches_them(shard, wrapper):
    shard.send("FLUSHALL; HSET {p}h a 1 b 1 c 1 d 1 e 1 f 1 g 1 h 1; HEXPIRE {p}h 900 FIELDS 4 e f g h")
    shard.send("; ".join(f"XADD {{p}}s {number}-0 f v" for number in range(1, 6)))
    shard.send("XGROUP CREATE {p}s g 0; XREADGROUP GROUP g c STREAMS {p}s >")
    shard.damage("HDEL {p}h a c e g; XDEL {p}s 1-0; XACK {p}s g 3-0")
    later = "HSET {p}h z 1; HEXPIRE {p}h 500 NX FIELDS 2 a b; HGETEX {p}h EX 500 FIELDS 2 c d; HPERSIST {p}h FIELDS 2 e f; "
    later += "HGETEX {p}h PERSIST FIELDS 2 g h; XDELEX {p}s IDS 2 1-0 2-0; XACKDEL {p}s g IDS 2 3-0 4-0; HDEL {p}h z"
    shard.send(wrapper.format(later))
    assert "Conflict" not in shard.undo()
    assert [min(ttl, 1) for ttl in shard.client.httl("{p}h", *"abcdefghz")] == [1] * 4 + [-1] * 4 + [-2]
    assert [entry_id for entry_id, _ in shard.client.xrange("{p}s")] == [b"5-0"]


@pytest.mark.parametrize("slow_call", ["", "redis.call('TIME')redis.call('DBSIZE')redis.call('SORT',KEYS[1],'ALPHA')"])
@pytest.mark.parametrize("is_monitored", [False, True])
def test_noop_keeps_its_place_and_its_script_in_a_pipeline(shard, slow_call, is_monitored):
    script = f"redis.call('SADD',KEYS[1],'x'){slow_call}redis.call('SREM',KEYS[1],'a')redis.call('SADD',KEYS[1],'a')"
    shard.send("DEL placed; SADD placed a b c")
    since = pass_second()
    with shard.client.monitor() if is_monitored else nullcontext():
        pipeline = shard.client.pipeline(transaction=False).delete("placed").srem("placed", "b")
        pipeline.eval(script + "redis.call('SREM',KEYS[1],'c')", 1, "placed").execute()
    shard.times = "--since", since, "--until", pass_second()
    listed = json.loads(shard.history("--match", "placed", "--json"))["writes"]
    assert [each["is_noop"] for each in listed] == [False, True, False, True, False, True]
    shard.undo("--command", "DEL,SREM", "--transactions", "keep")
    assert shard.client.smembers("placed") == {b"a", b"b", b"x"}


def test_noop_is_selected_under_the_name_of_its_effect(shard):
    shard.send("SET twice 1")
    shard.damage("DEL twice; DEL twice; EXPIRE twice 99")
    assert "PEXPIREAT (no-op EXPIRE)" in shard.history("--match", "twice")
    shard.undo("--command", "DEL,PEXPIREAT")
    assert shard.client.ttl("twice") == -1


def test_noop_is_a_conflict_if_its_client_has_relied_on_it_or_its_repetitions_matter(shard):
    shard.send("SET cached old; RPUSH batch a b c; RPUSH same x x x x x x x x x; SET held owner")
    shard.damage("DEL cached; DEL batch; DEL same; SET claimed bad; SET held bad")
    shard.send(
        "SET cached new XX; LTRIM batch 100 -1; SET claimed me NX; SET held me NX; " + "; ".join(["LREM same 1 x"] * 5)
    )
    output = shard.undo()
    assert "replied otherwise:\n  'cached'\n  'claimed'\n" in output and "other elements:\n  'batch'\n" in output
    assert "number of times:\n  'same'\n" in output and shard.client.get("held") == b"owner"


def test_polling_changes_neither_the_stream_nor_the_aof_and_takes_little_room(tmp_path):
    def read_counters():
        info = shard.client.info()
        return [info[name] for name in ("master_repl_offset", "aof_current_size", "rdb_changes_since_last_save")]

    with start_cluster(tmp_path) as nodes:
        shard = Shard(nodes)
        shard.damage("SET lock owner")
        before, pipeline = read_counters(), shard.client.pipeline(transaction=False)
        for number in range(2000):
            pipeline.lpop("queue").set("lock", number, nx=True).zrem("due", "job").bitfield("bits").get("u8", 0).execute()
        pipeline.execute()
        assert read_counters() == before
        assert 0 < sum(path.stat().st_size for path in tmp_path.rglob("*.noops")) < 1000
        for path in tmp_path.rglob("*.noops"):
            path.unlink()
        assert ".noops is missing" in shard.undo("--dry-run")


def test_undos_add_up_also_for_a_key_that_the_first_has_not_changed(shard):
    shard.send("HSET first total 5; HSET second total 7")
    shard.damage("HSET first total 0; HSET second total 0; DEL second")
    shard.undo("--command", "HSET")
    shard.undo("--command", "DEL")
    assert [shard.client.hget(key, "total") for key in ("first", "second")] == [b"5", b"7"]


def test_undos_add_up_if_the_first_changes_nothing_or_takes_back_a_flush(shard):
    shard.send("HSET flushed total 7")
    shard.damage("HSET flushed total 0; DEL flushed")
    earlier = shard.times
    assert "only be logged" in shard.undo("--command", "HSET")
    assert "only be logged" not in shard.undo("--command", "HSET")
    shard.send("SET other 1")
    shard.damage("FLUSHALL")
    shard.undo()
    shard.times = earlier
    shard.undo("--command", "DEL")
    assert shard.client.hget("flushed", "total") == b"7" and not shard.client.keys("hashslot:*")


def test_interrupted_undo_does_not_count_for_the_keys_that_it_has_not_reached(shard, monkeypatch):
    def replace_one_slot(primaries, groups, marker):
        monkeypatch.undo()
        operation.replace_groups(primaries, groups[:1], marker)
        raise KeyboardInterrupt

    def read_all():
        return sorted((shard.client.hget(key, "total"), shard.client.hexists(key, "paid")) for key in ("o:1", "o:2"))

    shard.send("HSET o:1 total 5; HSET o:2 total 5")
    shard.damage("HSET o:1 total 0; HSET o:2 total 0; HSET o:1 paid 1; HSET o:2 paid 1")
    monkeypatch.setattr(operation, "replace_groups", replace_one_slot)
    shard.undo("--match", "o:*", status=130)
    pass_second()
    output = shard.undo("--match", "o:*", "--args", "total *")
    assert read_all() == [(b"5", False), (b"5", True)]
    run(*shlex.split(output.splitlines()[-1])[2:], "--yes")
    assert read_all() == [(b"0", True), (b"5", False)]


def test_conflict_of_a_broad_undo_is_none_for_a_narrow_one(shard):
    shard.damage("LPUSH q urgent; RPUSH q junk; SET beside 2")
    shard.send("LPOP q")
    assert "LPOP no longer applies" in shard.undo()
    shard.undo("--match", "q", "--command", "RPUSH")
    assert not shard.client.exists("q")


def test_expiry_follows_the_ttls_that_would_have_held(shard):
    shard.send("SET saved 1; HSET fields a 1 b 2; SET persisted 1 PX 2500; SET expiring 5 PX 2500")
    shard.damage("PEXPIRE saved 1100; HPEXPIRE fields 1100 FIELDS 1 a; PERSIST persisted; INCR expiring")
    until(lambda: not shard.client.exists("expiring") and not shard.client.exists("saved"), "expired")
    pass_second()
    shard.send("INCR saved; INCR persisted; INCR expiring; HINCRBY fields a 1")
    shard.undo()
    assert [shard.client.get(key) for key in ("saved", "persisted", "expiring")] == [b"2", b"1", b"1"]
    assert shard.client.hgetall("fields") == {b"a": b"2", b"b": b"2"}


def test_conflicts_are_listed_and_left_alone(shard):
    shard.send("RPUSH queue a; SET lock old; SET text 1; TS.CREATE {t}s; TS.CREATE {t}d")
    shard.send("TS.CREATERULE {t}s {t}d AGGREGATION sum 10")
    shard.damage("LPUSH queue bad; DEL lock; SET text bad; TS.ADD {t}s 1 1")
    shard.send("LPOP queue; SET lock new NX; SET text good")
    output = shard.undo()
    for reason, key in [("LPOP no longer applies", "queue"), ("SET no longer applies", "lock"), ("FLOAT", "text")]:
        assert f"{reason}:\n  '{key}'" in output
    assert "compaction rule" in output and "0 keys would change" in output


def test_later_write_over_a_damaged_field_or_value_is_reported_and_the_rest_is_repaired(shard):
    shard.send("HSET gone balance 100 name ann; HSET raised balance 100; HSET apart balance 100; SET float 100")
    shard.damage("DEL gone; HINCRBYFLOAT raised balance 1000; HSET apart name bad; INCRBY float 1000; EXPIRE float 999")
    shard.send("; ".join(f"HINCRBYFLOAT {key} balance 1.5" for key in ("gone", "raised", "apart")))
    shard.send("INCRBYFLOAT float 1.5")
    assert "INCRBYFLOAT:\n  'float'\n  'gone'\n  'raised'\n3 keys would change" in shard.undo()
    assert shard.client.hgetall("gone") == {b"balance": b"1.5", b"name": b"ann"}
    assert shard.client.hgetall("apart") == {b"balance": b"101.5"}


def test_write_by_position_is_a_conflict_if_the_value_was_damaged(shard):
    cases = {
        "tasks": ("RPUSH K j1 j2", "LPUSH K bad", "LTRIM K 1 -1"),
        "capped": ("RPUSH K b a", "LPUSH K bad; LTRIM K 0 1", "LPUSH K c; LTRIM K 0 1"),
        "slots": ("RPUSH K a b", "LPUSH K bad", "LSET K 1 A"),
        "ranks": ("ZADD K 1 a 2 b", "ZADD K 0 bad", "ZREMRANGEBYRANK K 0 0"),
        "bytes": ("SET K ab", "APPEND K X", "APPEND K cd; SETRANGE K 3 C"),
        "cursor": ("ARINSERT K a", "ARINSERT K bad", "ARINSERT K b"),
    }
    for number, later in enumerate(("DEL K $[0]", "SET K $[1] 7", "ARRTRIM K $ 1 9", "ARRINSERT K $ 2 7", "ARRPOP K $ 0")):
        cases[f"json{number}"] = "JSON.SET K $ [1,2]", "JSON.ARRINSERT K $ 0 0", f"JSON.{later}"
    harmless = {"ttl": ("RPUSH K a b", "EXPIRE K 999", "LTRIM K 1 -1")}
    first, bad, later = (
        "; ".join(each[step].replace(" K", f" {key}") for key, each in (cases | harmless).items()) for step in range(3)
    )
    shard.send(first)
    shard.damage(bad)
    shard.send(later)
    before = list(map(shard.client.dump, cases))
    output = shard.undo()
    assert list(map(shard.client.dump, cases)) == before and all(f"\n  '{key}'\n" in output for key in cases)
    assert (shard.client.ttl("ttl"), shard.client.lrange("ttl", 0, -1)) == (-1, [b"b"])


def test_later_trim_of_a_damaged_stream_removes_only_what_its_client_has_asked_for(shard):
    damages = ("DEL K", "XTRIM K MAXLEN 0", "XDEL K 1-1 2-1", "XDEL K 3-1 4-1 5-1", "XDEL K 3-1")
    trims = [
        (f"{strategy} {sign}{threshold}", sign != "~ ")
        for strategy, thresholds in (("MAXLEN", (0, 2, 4, 100)), ("MINID", (1, 3, 5, 9)))
        for threshold in thresholds
        for sign in ("~ ", "")
    ]
    laters = [(form.format(trim), is_exact) for trim, is_exact in trims for form in ("XADD K {} 6-1 a 6", "XTRIM K {}")]
    cases = {f"trim{number}": case for number, case in enumerate(itertools.product(damages, laters))}
    shard.send("FLUSHALL; CONFIG SET stream-node-max-entries 2")
    for key in cases:
        shard.send("; ".join(f"XADD {name} {number}-1 a 1" for name in (key, f"exact-{key}") for number in range(1, 6)))
    shard.damage("; ".join(damage.replace(" K", f" {key}") for key, (damage, _) in cases.items()))
    for key, (_, (later, _)) in cases.items():
        shard.send(later.replace(" K", f" {key}"))
        shard.send(later.replace(" K", f" exact-{key}").replace("~ ", ""))
    shard.send("CONFIG SET stream-node-max-entries 100")
    assert "Conflict" not in shard.undo()
    for key, (damage, (later, is_exact)) in cases.items():
        found, exact = shard.client.xrange(key), shard.client.xrange(f"exact-{key}")
        assert (found if is_exact else found[len(found) - len(exact) :]) == exact, (damage, later)


def test_acknowledged_deletion_reaches_an_entry_that_was_wrongly_deleted(shard):
    shard.send("XADD acked 1-1 a 1; XADD acked 2-1 a 2; XGROUP CREATE acked g 0; XREADGROUP GROUP g c STREAMS acked >")
    shard.damage("XDEL acked 1-1")
    shard.send("XACKDEL acked g IDS 2 1-1 2-1")
    shard.undo()
    assert shard.client.xlen("acked") == 0


def test_part_of_a_script_is_undone_only_on_request(shard):
    script = "redis.call('INCR',KEYS[1])redis.call('INCR',KEYS[2])"
    shard.damage(f"EVAL {script} 2 {{s}}a {{s}}b")
    assert "the rest: INCR {s}b" in shard.undo("--match", "*a", status=1)
    assert "Selected writes: none" in shard.undo("--match", "*a", "--transactions", "keep")
    shard.undo("--match", "*a", "--transactions", "whole")
    assert shard.client.exists("{s}a", "{s}b") == 0


def test_large_values_and_consumer_groups_return(shard):
    shard.client.rpush("long", *range(300_000))
    shard.client.set("wide", wide := bytes(range(256)) * 20_000)
    shard.send("XADD log 1 a b; XGROUP CREATE log g 0; XREADGROUP GROUP g me STREAMS log >")
    shard.damage("DEL long; SETRANGE wide 7 bad; XADD log 2 bad 1; XACK log g 1")
    shard.send("RPUSH long last; XADD log 3 c d; XREADGROUP GROUP g me STREAMS log 0")
    shard.undo()
    assert shard.client.llen("long") == 300_001 and shard.client.get("wide") == wide
    assert shard.client.xlen("log") == 2 and shard.client.xpending("log", "g")["pending"] == 1


def test_replay_matches_the_cluster_for_values_with_random_or_unlogged_parts(shard):
    random = Random(1)
    shard.send("TOPK.RESERVE top 3 4 2 0.9; CF.RESERVE cuckoo 256; TDIGEST.CREATE digest; XGROUP CREATE jobs g 0 MKSTREAM")
    templates = (
        "TOPK.ADD top N; CF.ADD cuckoo N; VADD vectors VALUES 3 N N N N; TDIGEST.ADD digest N; PFADD hll N; SADD set aN; "
        "HSET hash N N; FT.SUGADD words N 1; BF.ADD bloom N; TS.ADD series * N ON_DUPLICATE SUM; "
        "XADD jobs MAXLEN ~ 150 * a N; XREADGROUP GROUP g cN COUNT 1 STREAMS jobs >"
    )

    def build_requests(count):
        return re.sub(r"N\b(?<!MAXLEN)", lambda _: str(random.randrange(1, 999)), "; ".join([templates] * count))

    shard.send(build_requests(300))
    shard.damage(build_requests(1))
    shard.send("PFCOUNT hll; TDIGEST.QUANTILE digest 0.5")
    shard.send(build_requests(30))
    shard.send("SPOP set; XAUTOCLAIM jobs g idle 99999 0; XAUTOCLAIM jobs g me 0 0")
    shard.send("XREADGROUP GROUP g me STREAMS jobs 0; XREADGROUP GROUP g poller STREAMS jobs >; XCLAIM jobs g no 0 1-1")
    output = shard.undo("--timeout", "2s")
    assert "Conflict" not in output and re.search(r"Replaced ([89]|1\d) keys", output)


@pytest.mark.parametrize(
    ("meanwhile", "status", "value"),
    [("INCR {n}", 0, b"2"), ("SET {n} 101", 0, b"101"), ("COPY {n}x {n} REPLACE", 1, b"7"), ("RENAME {n} {n}y", 1, None)],
    ids=["another value", "the same value", "from another key", "to another key"],
)
def test_write_just_before_the_replacement_is_not_lost(shard, monkeypatch, meanwhile, status, value):
    def write_first(*arguments):
        monkeypatch.undo()
        shard.send(meanwhile)
        return operation.replace_groups(*arguments)

    shard.send("SET {n} 1; SET {n}x 7")
    shard.damage("INCRBY {n} 100")
    monkeypatch.setattr(operation, "replace_groups", write_first)
    shard.undo(status=status)
    shard.undo()
    assert shard.client.get("{n}") == value
    assert value or shard.client.get("{n}y") == b"1"


def test_busy_counter_is_repaired(shard):
    def count():
        while not stop.wait(0.005):
            replies.append(shard.client.incr("busy"))

    shard.damage("INCRBY busy 1000000")
    stop, replies = threading.Event(), []
    (thread := threading.Thread(target=count)).start()
    try:
        shard.undo("--timeout", "60s")
    finally:
        stop.set()
        thread.join()
    assert int(shard.client.get("busy")) == len(replies)


def test_copy_of_the_files_repairs_only_keys_that_have_not_changed_since(shard, tmp_path):
    shard.damage("INCR idle; INCR changed")
    time.sleep(0.2)
    shutil.copytree(shard.nodes.directory, copy := tmp_path / "copy")
    shard.send("INCR changed")
    assert "the files lack:\n  'changed'" in shard.undo("--timeout", "1s", directory=copy, status=1)
    assert (shard.client.get("idle"), shard.client.get("changed")) == (None, b"2")


def test_wrong_input_is_refused(shard, tmp_path):
    shard.damage("SET a 1")
    assert "no command" in shard.undo("--command", "DELL", status=2)
    assert "no EXPIRE is selected" in shard.undo("--command", "expire")
    assert "no readable AOF" in shard.undo(directory=tmp_path, status=1)
    assert "reach back only" in shard.undo("--since", "1h", status=1)
    assert "no time zone" in shard.undo("--since", "14:30:05", status=2)
    assert "would change" in shard.undo("--since", shard.times[1].partition("T")[2], "--dry-run")
    with start_cluster(tmp_path) as other:
        assert "another cluster" in shard.undo(directory=other.directory, status=1)


def test_writes_that_a_failover_has_dropped_do_not_count(tmp_path):
    with start_cluster(tmp_path, 2) as nodes:
        shard, replica = Shard(nodes), nodes.servers[1]
        shard.damage("INCRBY n 100")
        replica.until_caught_up(shard.server)
        replica.execute("CONFIG", "SET", "masterauth", "wrong")
        shard.send("CLIENT KILL TYPE replica; INCRBY n 10")
        nodes.kill(0)
        replica.execute("CLUSTER", "FAILOVER", "TAKEOVER")
        replica.until(lambda: replica.client.cluster("INFO")["cluster_state"] == "ok", "serving")
        shard.server = replica
        shard.send("INCR n")
        assert "n 10\n" not in shard.history("--match", "n")
        shard.undo()
        assert replica.client.get("n") == b"1"


def test_keys_that_an_atomic_migration_has_moved_are_repaired_and_restored(tmp_path):
    settings, slots = {"appendonly": "yes"}, [(0, 16382), (16383, 16383)]
    with ProcessCluster(tmp_path, ["hashslot"] * 2, primaries=2, slots=slots, settings=settings) as nodes:
        shard, target = Shard(nodes), nodes.servers[1]
        shard.send("SET {b}1 1; SET {b}2 1")
        shard.damage("INCRBY {b}1 100; INCRBY {b}2 100")
        run("reshard", shard.server.address, "--ranges", "3300", "--to", nodes.ids[1], "--method", "atomic", "--yes")
        moved = pass_second()
        assert "UNLINK" not in shard.history()
        shard.undo()
        assert target.client.mget("{b}1", "{b}2") == [b"1", b"1"]
        run("restore", target.address, nodes.directory, "--until", moved, "--existing", "replace", "--yes")
        assert target.client.mget("{b}1", "{b}2") == [b"101", b"101"]
