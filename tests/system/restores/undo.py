"""Runs of `undo`, with random selections of writes to every type of key.

The model is a standalone server that gets the clients' own requests, without the selected ones. It shares neither the log
nor the replay with the command. It also gets the requests that have changed nothing, but not those that have failed.
"""

import re
import signal
import threading
import time
from contextlib import contextmanager
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import count, islice
from random import Random

import redis
from redis.crc import key_slot

from tests.support.faults.clocks import pass_second
from tests.support.processes.polling import until
from tests.system.restores.model import DAY_MS, Finding, now_ms
from tests.system.restores.world import Cluster, Standalone

TAGS = [next(tag for tag in count() if key_slot(b"%d" % tag) == slot) for slot in (7, 8192, 8233, 16000)]
"""The two in the middle are in slots that move."""

# K and L are keys, T is a text, N a small number, I a growing number and E an expiry time. A request that is marked with ?
# is a pop, which does not count if it returns nothing. One that is marked with ! writes L too.
KINDS = {
    "string": ("GET K", "SET K T; SET K T PXAT E; APPEND K T; SETRANGE K 2 T; SETNX K T; COPY L K REPLACE; !RENAME L K"),
    "counter": ("GET K", "INCRBY K N; INCRBY K N; DECRBY K N; SET K N; SET K T"),
    "bitmap": ("GET K", "BITOP OR K K L; SETBIT K I 1"),
    "hash": ("HGETALL K; HPEXPIRETIME K FIELDS 1 1", "HSET K N T; HINCRBY K n N; HDEL K N; HPEXPIREAT K E FIELDS 1 1"),
    "list": ("LRANGE K 0 -1", "RPUSH K T; RPUSH K T; LPUSH K T; ?LPOP K; LREM K 0 T; ?!LMOVE L K LEFT RIGHT; LSET K 1 T"),
    "queue": ("LRANGE K 0 -1", "RPUSH K I; RPUSH K I; LPUSH K I; LPUSH K I; LTRIM K 1 -1"),
    "ranking": ("ZRANGE K 0 -1", "ZADD K N I; ZADD K N I; ZADD K N I; ZREMRANGEBYRANK K 0 0"),
    "set": ("SORT K ALPHA", "SADD K T; SADD K N; SREM K T; SUNIONSTORE K K L; !SMOVE L K T"),
    "zset": ("ZRANGE K 0 -1 WITHSCORES", "ZINCRBY K N T; ZADD K CH N T; ZREM K T; GEOADD K CH N N T"),
    "stream": ("XRANGE K - +; XPENDING K g", "XADD K I f T; XADD K I f T; XGROUP CREATE K g 0 MKSTREAM; XTRIM K MINID I"),
    "hll": ("PFCOUNT K K", "PFADD K I"),
    "json": ("JSON.GET K", 'JSON.SET K $ {"n":0,"a":[]}; JSON.NUMINCRBY K .n N; JSON.ARRAPPEND K .a N; JSON.DEL K .n'),
    "array": ("ARGETRANGE K 0 9", "ARSET K N T; ARDEL K N"),
    "bloom": ("BF.MEXISTS K a b c dd", "BF.RESERVE K 0.001 50; BF.INSERT K NOCREATE ITEMS T"),
    "cuckoo": ("CF.MEXISTS K a b c dd", "CF.RESERVE K 500; CF.INSERT K NOCREATE ITEMS T; CF.DEL K T"),
    "cms": ("CMS.QUERY K a b c dd", "CMS.INITBYDIM K 50 3; CMS.INCRBY K T N"),
    "topk": ("TOPK.COUNT K a b c dd", "TOPK.RESERVE K 5 500 5 0.9; TOPK.ADD K T"),
    "tdigest": ("TDIGEST.MIN K; TDIGEST.MAX K", "TDIGEST.CREATE K; TDIGEST.ADD K I"),
    "series": ("TS.RANGE K - +", "TS.ADD K I N; TS.ADD K I N; TS.DEL K 0 I"),
    "vectors": ("VRANGE K - + -1", "VADD K VALUES 2 N 1 I; VADD K VALUES 2 1 N I; VADD K VALUES 2 1 1 N; VREM K N"),
    "suggestions": ("FT.SUGLEN K", "FT.SUGADD K I 1; FT.SUGADD K N 1; FT.SUGDEL K N"),
}
"""For each kind of key, the requests that read it, and those that write it."""
_NEEDING_CREATION = frozenset(("stream", "json", "bloom", "cuckoo", "cms", "topk", "tdigest"))
_GENERIC = ("DEL K", "PEXPIREAT K E", "PERSIST K")
_BY_POSITION = {
    "LSET": ("LRANGE K 0 -1", "LINDEX K 1"),
    "LTRIM": ("LRANGE K 0 -1", "LINDEX K 0"),
    "ZREMRANGEBYRANK": ("ZRANGE K 0 -1 WITHSCORES", "ZRANGE K 0 0"),
    "SETRANGE": ("GET K", "GETRANGE K 2 2"),
}
_PROBES = _BY_POSITION | {"HSET": ("TYPE K", "HGET K F")}
"""The requests that read the value before such a write, and the element that it hits. F is the write's field."""
_CONFLICTING = frozenset(("L", "LPOP", "SETNX", *_BY_POSITION))


@dataclass
class Write:
    """A request that has written to `keys`, with or without a change. Those of one transaction have the same `unit`."""

    unit: int
    phase: int
    name: str
    request: list
    keys: list


class UndoRun:
    def __init__(self, world):
        self.world, self.random = world, world.random
        self.cluster = Cluster(world, has_replicas=world.chance(0.7), appendonly="yes", appendfsync="always")
        self.reference = _connect(world, Standalone(world, "hashslot").primaries[0])
        self.has_simple_writes = world.chance(0.5)
        """Whether no write can cause a conflict."""
        kinds = sorted(KINDS.keys() - _NEEDING_CREATION if self.has_simple_writes else KINDS)
        self.kinds = self.random.sample(kinds, self.random.choice((3, len(kinds))))
        self.keys = [f"{kind}:{{{tag}}}:{number}" for kind in self.kinds for tag in TAGS for number in range(2)]
        self.writes, self.starts, self.numbers, self.clients = [], [], count(1), {}
        self.expiry_ms = now_ms() // DAY_MS * DAY_MS + 2 * DAY_MS

    def connect(self, key):
        server = self.cluster.find_owner(key.encode())
        if server not in self.clients:
            self.clients[server] = _connect(self.world, server)
        return self.clients[server]

    def write(self, random, *, is_concurrent=False):
        """Send a random request or transaction, and note its writes."""
        tag, unit, drafts = random.choice(TAGS), next(self.numbers), []
        for _ in range(1 if is_concurrent else random.choice((1, 1, 1, 3))):
            kind = random.choice(self.kinds)
            templates = [*KINDS[kind][1].split("; ") * 3, *_GENERIC]
            if is_concurrent or self.has_simple_writes:
                templates = [each for each in templates if _CONFLICTING.isdisjoint(each.lstrip("?").split())]
                templates = [each for each in templates if (kind, each) != ("counter", "SET K T")]
            if is_concurrent and random.random() < 0.98:  # Or these would soon remove all differences.
                templates = [each for each in templates if not each.startswith(("DEL", "SET K"))]
            key, other = (f"{kind}:{{{tag}}}:{number}" for number in random.sample(range(2), 2))
            values = {"K": key, "L": other, "T": random.choice(("a", "b", "c", "dd")), "N": random.randrange(1, 5)}
            values |= {"I": next(self.numbers), "E": self.expiry_ms + random.randrange(9) * DAY_MS}
            template = random.choice(templates)
            request = [values.get(token, token) for token in template.lstrip("?!").split()]
            name, keys = request[0].replace("GEOADD", "ZADD"), [key, other] if "!" in template else [key]
            drafts.append((template, Write(unit, len(self.starts), name, request, keys)))
        pipeline = self.connect(key).pipeline(transaction=len(drafts) > 1)
        for _, write in drafts:
            pipeline.execute_command(*write.request)
        for (template, write), reply in zip(drafts, pipeline.execute(raise_on_error=False), strict=True):
            is_empty_pop = template.startswith("?") and reply is None
            if not is_empty_pop and not isinstance(reply, Exception):
                self.writes.append(write)

    def write_phase(self):
        """Write in seconds that no other phase has."""
        self.starts.append(pass_second())
        for _ in range(15 * len(self.kinds)):
            self.write(self.random)

    @contextmanager
    def write_concurrently(self):
        stop, random = threading.Event(), Random(self.random.random())

        def keep_writing():
            while not stop.wait(0.002):
                self.write(random, is_concurrent=True)

        (thread := threading.Thread(target=keep_writing)).start()
        try:
            yield
            assert thread.is_alive()
        finally:
            stop.set()
            thread.join()

    # Events

    def rewrite(self):
        for server in self.cluster.nodes.servers:
            server.execute("BGREWRITEAOF")
        self.cluster.settle()

    def move_slots(self):
        self.world.note(self.cluster.move_slots(is_source=False))

    def fail_over(self):
        if self.cluster.can_fail_over:
            self.cluster.fail_over()

    def crash(self):
        if self.cluster.can_fail_over:
            self.cluster.replace_primary(self.random.randrange(2))
        else:
            self.cluster.restart()

    def flush(self):
        self.cluster.send_to_all("FLUSHALL")
        self.writes += [Write(next(self.numbers), len(self.starts), "FLUSHALL", ["DEL", key], [key]) for key in self.keys]

    EVENTS = (rewrite, move_slots, move_slots, fail_over, crash, flush)

    # The model

    def choose_selection(self):
        """Return the options of a random selection, and the indexes of its writes."""
        random = self.random
        first = random.randrange(1, len(self.starts))
        end = random.randrange(first + 1, min(first + 2, len(self.starts)) + 1)
        names = sorted({write.name for write in self.writes if first <= write.phase < end})
        names = random.sample(names, len(names) // 2 + 1) if self.world.chance(0.6) else []
        pattern = random.choice(("*", "*", "*:0", f"*{{{random.choice(TAGS)}}}*", f"{random.choice(self.kinds)}:*"))
        mode = random.choice(("whole", "keep", "split"))
        units = {}
        for index, write in enumerate(self.writes):
            if first <= write.phase < end:
                is_match = write.name in (names or [write.name]) and any(fnmatchcase(key, pattern) for key in write.keys)
                units.setdefault(write.unit, {})[index] = is_match
        decide = {"whole": any, "keep": all}.get(mode)
        selected = {index for unit in units.values() for index in unit if (decide(unit.values()) if decide else unit[index])}
        options = ["--since", self.starts[first - 1], "--until", self.starts[end - 1], "--match", pattern]
        return [*options, "--transactions", mode, *(("--command", ",".join(names)) if names else ())], selected

    def compute(self, omitted):
        """Return the data that all writes but the `omitted` ones give, and by index each write's replies.

        Those are the replies to `_PROBES`, if any, and then its own.
        """
        self.reference.execute_command("FLUSHALL")
        pipeline, indexes = self.reference.pipeline(transaction=False), sorted(set(range(len(self.writes))) - omitted)
        for index in indexes:
            write = self.writes[index]
            for probe in _PROBES.get(write.name, ()):
                values = {"K": write.keys[0], "F": write.request[2]}
                pipeline.execute_command(*(values.get(token, token) for token in probe.split()))
            pipeline.execute_command(*write.request)
        texts = map(repr, pipeline.execute(raise_on_error=False))
        replies = {index: list(islice(texts, 3 if self.writes[index].name in _PROBES else 1)) for index in indexes}
        return {key: _read(self.reference, key) for key in self.keys}, replies

    def undo(self, options, before, after):
        """Undo until that succeeds, which must change the omitted writes from `before` to `after`.

        Returns the writes that are omitted now, which a conflict leaves as they were, and the options that take it back.
        """
        world, arguments = self.world, ["undo", self.cluster.address, self.cluster.nodes.directory, *options]
        since = pass_second()
        with self.write_concurrently():
            if world.chance(0.4):
                world.note("interrupt")
                command = world.start(*arguments, "--yes")
                until(lambda: "would change" in command.output or not command.is_running, "planned", 90, interval_s=0.002)
                time.sleep(self.random.random() * 0.03)
                command.stop(self.random.choice((signal.SIGINT, signal.SIGKILL)))
            # A concurrent write can be a new conflict, which the next run knows from its start.
            status = next((0 for _ in range(3) if world.run(*arguments, "--yes") == 0), 1)
        if status and world.run(*arguments, "--yes"):
            raise Finding("the undo fails without a fault")
        if world.run(*arguments, "--dry-run") or re.search(r"[1-9]\d* keys? would change", world.commands[-1].output):
            raise Finding("a repeated undo has more to do")
        conflicts, overwritten = (_find_listed(world.commands[-1].output, heading) for heading in ("because", "write stays"))
        (old, old_replies), (new, new_replies) = self.compute(before), self.compute(after)
        for key in self.keys:
            if (found := _read(self.connect(key), key)) != (expected := old[key] if key in conflicts else new[key]):
                own = [(index in after, each.request) for index, each in enumerate(self.writes) if key in each.request]
                raise Finding(f"{key} is {found} instead of {expected}, after {own[:40]}")
        differing = [index for index, reply in new_replies.items() if old_replies.get(index, "") != reply]
        for index in filter(old_replies.__contains__, differing):
            write, is_hit = self.writes[index], old_replies[index][1:2] != new_replies[index][1:2]
            if write.name == "HSET":  # Once an undo has begun, `old` is no longer what each write has met.
                is_hit &= not before and write.phase < len(self.starts) and write.keys[0] not in overwritten
            if is_hit and write.keys[0] not in conflicts:
                raise Finding(f"{write.request} hits another element or value, but is not listed")
        differing = [  # A field that is overwritten is no ground for a conflict.
            index
            for index in differing
            if self.writes[index].name != "HSET" or old_replies.get(index, [])[-1:] != new_replies[index][-1:]
        ]
        if unfounded := {
            key for key in conflicts if _get_tag(key) not in {_get_tag(self.writes[i].keys[0]) for i in differing}
        }:
            raise Finding(f"{unfounded} are conflicts, although all later writes have the same replies")
        world.note(f"{sum(old[key] != new[key] for key in self.keys)} keys to change, {len(conflicts)} conflicts")
        left = {index for index, write in enumerate(self.writes) if conflicts.intersection(write.keys)}
        left -= {index for index in left if self.writes[index].name == "FLUSHALL" and old_replies.get(index) == ["0"]}
        return (after - left) | (before & left), ["--since", since, "--until", pass_second(), "--command", "UNDO"]

    def play(self):
        world = self.world
        self.write_phase()
        for event in self.random.choices(self.EVENTS, k=self.random.randrange(1, 4)):
            world.note(event.__name__)
            event(self)
            self.write_phase()
        self.starts.append(pass_second())
        assert world.run("history", self.cluster.nodes.directory, "--command", "UNLINK") == 0
        if "No write matches" not in world.commands[-1].output:
            raise Finding("the history has writes that no client has made")
        omitted = set()

        def count_changes(selected):
            """Count up to five, so that the first selection wins that changes some keys."""
            old, new = self.compute(omitted)[0], self.compute(omitted | selected)[0]
            return min(5, sum(old[key] != new[key] for key in self.keys))

        for _ in range(2):
            options, selected = max((self.choose_selection() for _ in range(4)), key=lambda each: count_changes(each[1]))
            before, (omitted, reverse) = omitted, self.undo(options, omitted, omitted | selected)
            if world.chance(0.5):
                world.note("undo the undo")
                omitted, _ = self.undo(reverse, omitted, before)


def _connect(world, server):
    """Return a client of `server` that leaves replies as they are."""
    client = world.enter_context(redis.Redis(server.host, server.port, protocol=2))
    client.response_callbacks.clear()
    return client


def _find_listed(output, heading):
    """Return the keys that `output` lists under lines with the text `heading`."""
    return {key for text in re.findall(rf"{heading}.*:\n((?:  .*\n)*)", output) for key in re.findall("'(.*)'", text)}


def _get_tag(key):
    return key.split(":")[1]


def _read(client, key):
    """Return the replies that show the value of `key`, and its expiry time in days, which MIGRATE does not change."""
    pipeline = client.pipeline(transaction=False)
    for request in ("PEXPIRETIME K", "TYPE K", *KINDS[key.partition(":")[0]][0].split("; ")):
        pipeline.execute_command(*(key if token == "K" else token for token in request.split()))
    expiry_ms, *replies = (
        "error" if isinstance(each, Exception) else each for each in pipeline.execute(raise_on_error=False)
    )
    if key.startswith("hash"):
        replies[1] = dict(zip(replies[1][::2], replies[1][1::2], strict=True))
    return round(expiry_ms / DAY_MS), *replies
