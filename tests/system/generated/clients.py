"""The clients that write keys. Each runs until the run ends, on hash tags of its own."""

from random import Random
from typing import Any

from hashslot.cluster.slots import key_slot
from tests.support.simulated.actors import Finding
from tests.system.generated.connection import PATIENCE_S, ConnectionLost, ErrorReply
from tests.system.generated.requests import Unit, build_single, generate_unit, list_keys
from tests.system.generated.router import UNKNOWN, ComparingClient, Router, check_lost_connection
from tests.system.generated.world import OUTPUT_LIMIT_BYTES, World


class Client(ComparingClient):
    """A client with its own random choices and hash tags."""

    def __init__(self, world: World, random: Random) -> None:
        super().__init__(world, random)
        self.random = random
        self.tags = [b"%x" % random.getrandbits(24) for _ in range(2)]
        world.tags += self.tags

    def choose_key(self, name: bytes) -> bytes:
        return b"{%s}%s" % (self.random.choice(self.tags), name)


def run_commands(client: Client) -> None:
    """Send commands of every type, alone and in pipelines, transactions, scripts and functions."""
    random = client.random
    for _ in client.world.take_turns(random.choice((0.03, 0.08, 0.2))):
        tag = random.choice(client.tags)
        if random.random() < 0.06:
            _copy_through_dump(client, tag)
        elif random.random() < 0.02:
            client.execute(build_single("FCALL", "version", 1, key := list_keys(tag)[0], keys=[key]))
        else:
            units = [generate_unit(random, tag) for _ in range(random.choice((1, 1, 1, 2, 6)))]
            if not (client.world.features.upgrade_from and any(map(_has_corrected_reply, units))):
                client.execute(*units)


def _has_corrected_reply(unit: Unit) -> bool:
    """Return whether the last release may answer `unit` wrongly, in a way that the changelog lists as fixed."""
    return any({b"ACKED", b"CLAIM", b"HGETEX"}.intersection(request) for request in unit.requests)


def _copy_through_dump(client: Client, tag: bytes) -> None:
    """Replace a key with a serialized copy of another of its kind."""
    random, keys = client.random, list_keys(tag)
    index = random.randrange(len(keys))
    source, target = keys[index], keys[index ^ 1]
    prefix = {b"b": "BF", b"c": "CF"}.get(source[-2:-1])
    if prefix is None or random.random() < 0.3:
        if (payload := client.oracle.call("DUMP", source)) is not None:
            client.execute(build_single("RESTORE", target, random.choice((0, 0, 300, 9000)), payload, "REPLACE"))
        return
    client.execute(build_single("DEL", target))
    cursor = 0
    while isinstance(chunk := client.oracle.call_many([(f"{prefix}.SCANDUMP", source, cursor)])[0], list) and chunk[0]:
        cursor = chunk[0]
        client.execute(build_single(f"{prefix}.LOADCHUNK", target, *chunk))


def renew_ttls(client: Client) -> None:
    """Give keys short TTLs, then extend or remove them or let them pass, as sessions and locks do."""
    random = client.random
    for _ in client.world.take_turns(0.04):
        key, ttl_ms = client.choose_key(b"session%d" % random.randrange(30)), random.choice((20, 100, 250, 1500))
        short = random.choice((("PEXPIRE", key, ttl_ms), ("GETEX", key, "PX", ttl_ms), ("SET", key, 7, "PX", ttl_ms)))
        long = random.choice((("EXPIRE", key, 900), ("PERSIST", key), ("GETEX", key, "EX", 900), ("PTTL", key)))
        client.execute(*(build_single(*request) for request in (("INCR", key), short, long)))


def process_stream(client: Client) -> None:
    """Keep a stream that has all kinds of state: settings, idempotent producers, and pending entries that were deleted."""
    random = client.random
    for _ in client.world.take_turns(0.2):
        key = client.choose_key(b"jobs")
        requests = [
            ("XGROUP", "CREATE", key, "workers", 0, "MKSTREAM"),
            ("XCFGSET", key, "IDMP-DURATION", 5000),
            ("XADD", key, "IDMP", "producer", random.randrange(20), "*", "job", 1),
            ("XREADGROUP", "GROUP", "workers", random.choice("ab"), "STREAMS", key, ">"),
            ("XTRIM", key, "MAXLEN", 5),
        ]
        client.execute(*(build_single(*request, keys=[key]) for request in requests))


BLOCKING_COMMANDS = (
    ("BLPOP q 0", "RPUSH q a b"), ("BRPOP r q 0", "LPUSH q a"), ("BLMOVE q r LEFT RIGHT 0", "RPUSH q a"),
    ("BLMOVEM q r LEFT LEFT 0 EXACTLY 2 BULK", "RPUSH q a b c"),
    ("BRPOPLPUSH q r 0", "RPUSH q a"), ("BLMPOP 0 2 r q LEFT COUNT 2", "RPUSH q a b c"), ("BZPOPMIN q 0", "ZADD q 1 a 2 b"),
    ("BZPOPMAX q r 0", "ZADD q 1 a"), ("BZMPOP 0 1 q MAX", "ZADD q 1 a 2 b"), ("XREAD BLOCK 0 STREAMS q 0", "XADD q 1 a b"),
    ("XREADGROUP GROUP g c BLOCK 0 STREAMS q >", "XADD q 1 a b"),
)  # fmt: skip
"""A blocking command and the write that wakes it, on the keys q and r."""


def block_on_keys(client: Client) -> None:
    """Block on a second connection while operations go on, then wake it, and compare its reply and what is left."""
    world, random = client.world, client.random
    consumer = Router(world, random)
    for _ in world.take_turns(0.05):
        tag = random.choice(client.tags)
        keys = {word: b"{%s}%s" % (tag, word.encode()) for word in "qr"}
        both = list(keys.values())
        blocking, write = (
            build_single(*(keys.get(word, word) for word in text.split()), keys=both)
            for text in random.choice(BLOCKING_COMMANDS)
        )
        if blocking.requests[0][0] == b"XREADGROUP":
            creation = build_single("XGROUP", "CREATE", both[0], "g", 0, "MKSTREAM", keys=both)
            while client.execute(creation) == [UNKNOWN]:
                continue
        waiter = _Waiter(consumer, blocking)
        actor = world.actors.spawn(waiter.run)
        world.actors.sleep(random.choice((0.01, 0.3, 1.5)))
        waiter.is_write_sent = True
        (written,) = client.router.execute([write])
        if written is UNKNOWN:
            waiter.cancel()
        written_s = world.now_s
        while not world.actors.poll(lambda actor=actor: actor.dead, PATIENCE_S):
            if world.is_overdue(key_slot(blocking.keys[0]), written_s):
                raise Finding("not woken", f"{blocking} is still blocked after {write}")
        if UNKNOWN not in (written, waiter.reply):
            client.compare([(write, written), (blocking, waiter.reply)])
            client.execute(*(build_single("TYPE", key) for key in both))
        client.router.read(build_single("DEL", *both, keys=both))
        client.oracle.call("DEL", *both)
    consumer.close()


class _Waiter:
    """Repeats a blocking command until it is served, as a client does after a redirect or a failover."""

    def __init__(self, router: Router, unit: Unit) -> None:
        self._router, self._unit = router, unit
        self.is_write_sent = self._is_cancelled = False
        self.reply: Any = UNKNOWN

    def cancel(self) -> None:
        self._is_cancelled = True
        self._router.close()

    def run(self) -> None:
        router, world, slot, asked = self._router, self._router.world, key_slot(self._unit.keys[0]), None
        while not self._is_cancelled:
            if (connection := router.connect_to_owner(slot, asked)) is None:
                asked = None
                world.actors.sleep(0.05)
                continue
            began_s, was_excused = world.now_s, world.may_be_uncommitted
            try:
                if self._is_cancelled:
                    return
                reply = connection.call_many([["ASKING"]] * (asked is not None) + self._unit.requests)[-1]
            except ConnectionLost as error:
                if not self._is_cancelled:
                    check_lost_connection(router.last_host, began_s, error)
                reply = ErrorReply("UNCOMMITTED")
                was_excused = True
            if not isinstance(reply, ErrorReply):
                self.reply = reply
                return
            if reply.code == "UNCOMMITTED":
                if not (was_excused or world.may_be_uncommitted):
                    raise Finding("UNCOMMITTED", f"{router.last_host.name} answered {self._unit} with {reply}")
                if self.is_write_sent:
                    return
            elif reply.code == "UNBLOCKED":
                connection.close()  # The node closes it too.
            elif reply.code not in ("MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING"):
                raise Finding("refused request", f"{router.last_host.name} answered {self._unit} with {reply}")
            asked = router.follow(reply, slot)
            world.actors.sleep(0.02)


def track_keys(client: Client) -> None:
    """Cache a value with CLIENT TRACKING, later change it or let it expire, and require an invalidation."""
    world, random = client.world, client.random
    reader, invalidated = Router(world, random), set()

    def start_tracking(connection) -> None:
        connection.on_push = lambda push: invalidated.update((connection, key) for key in push[1] or [None])
        connection.call("HELLO", 3)
        connection.call("CLIENT", "TRACKING", "ON", *mode)

    mode = random.choice(((), (), ("BCAST", *(word for tag in client.tags for word in ("PREFIX", b"{%s}" % tag)))))
    reader.on_connected = start_tracking
    for _ in world.take_turns(0.05):
        key = client.choose_key(b"cached")
        client.execute(build_single("SET", key, random.getrandbits(30)))
        world.actors.sleep(0.01)
        invalidated.clear()
        if reader.read(build_single("GET", key)) is None:
            continue
        connection, host = reader.last_connection, reader.last_host
        world.actors.sleep(random.choice((0.01, 0.3, 1.5)))
        change = build_single(*random.choice((("INCR", key), ("DEL", key), ("PEXPIRE", key, 50))))
        if client.execute(change) == [UNKNOWN]:
            continue

        def is_invalidated(connection=connection, key=key) -> bool:
            return connection.is_closed or not invalidated.isdisjoint({(connection, key), (connection, None)})

        if not world.actors.poll(is_invalidated, PATIENCE_S / 2, 0.05):
            raise Finding("no invalidation", f"{key} was read from {host.name}, and then changed by {change}")
        world.counts["invalidations"] += 1
    reader.close()


def read_slowly(client: Client) -> None:
    """Request a large value many times without reading. Below the output limit all replies come; far above, not all."""
    world, random = client.world, client.random
    value = random.randbytes(50_000)
    for _ in world.take_turns(2.0):
        key = client.choose_key(b"large")
        if client.execute(build_single("SET", key, value)) == [UNKNOWN]:
            continue
        is_too_much = random.random() < 0.3
        socket_buffer_bytes = 12 << 20 if world.features.processes else 1 << 20
        count = (OUTPUT_LIMIT_BYTES + socket_buffer_bytes if is_too_much else OUTPUT_LIMIT_BYTES // 3) // len(value)
        host, began_s, replies = client.router.last_host, world.now_s, []
        try:
            connection = world.connect(host)
            connection.transport.pause_reading()
            for _ in range(count):
                connection.send([("GET", key)])
                world.actors.sleep(0.001)
            world.actors.sleep(random.choice((0.3, 1.0)))
            # The node has then executed the requests before, unless it is stalled and nothing is known.
            client.execute(build_single("STRLEN", key))
            connection.transport.resume_reading()
            replies += (connection.read() for _ in range(count))
            connection.close()
        except ConnectionLost as error:
            if not is_too_much:
                check_lost_connection(host, began_s, error)
        if any(reply != value and not isinstance(reply, ErrorReply) for reply in replies):
            raise Finding("different reply", f"a slow reader got a wrong value of {key} from {host.name}")
        if is_too_much and replies.count(value) == count and not host.was_absent(began_s):
            raise Finding("no output limit", f"{host.name} buffered {count} replies of {len(value)} bytes")
