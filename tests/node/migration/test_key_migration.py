"""MIGRATE in process. The test plays the target server: it inspects what was sent and chooses the replies."""

from typing import Any, cast

import pytest

from hashslot.cluster.events import Persist, Tick
from hashslot.cluster.slots import key_slot
from hashslot.node.assembly.node import COMMANDS
from hashslot.node.commands.redaction import redact_passwords
from hashslot.node.engine.executor import Postponed
from hashslot.node.migration.key_migration import MigrateBatch, MigrateFailure
from hashslot.node.persistence import payload
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.parser import RequestParser
from hashslot.node.state.client import Client, SlowPathFlags
from tests.support.fakes.machines import ME, NOW, SLOTS, THIRD, B, C, three_shard_machine
from tests.support.harness import Harness, RecordingObserver, encode_argument

TARGET = ("127.0.0.1", 7001)


def migrate(redis: Harness, *args: object, key: object = "k", client: Client | None = None) -> tuple[Deferred, MigrateBatch]:
    """Run MIGRATE, and return its deferred reply and the batch that it handed to the connection."""
    request = [encode_argument(one) for one in ("MIGRATE", *TARGET, key, 0, 500, *args)]
    reply = redis.node.executor.execute(client or redis.client, request)
    assert isinstance(reply, Deferred) and not reply.ready
    what, batch = redis.io.calls[-1]
    assert what == "send_migrate_batch"
    return reply, cast(MigrateBatch, batch)


def get_sent_requests(batch: MigrateBatch, selected: int = 0) -> list[list[bytes]]:
    """Return all requests that are sent to the target."""
    return RequestParser().feed(b"".join(batch.encode_requests(selected)))


def finish(batch: MigrateBatch, *lines: str) -> None:
    """Deliver `lines` as the target's replies. The last one must complete the batch."""
    done = [batch.on_reply(line.encode()) for line in lines]
    assert done == [False] * (len(lines) - 1) + [True]
    batch.finish()


def record_propagation(redis: Harness) -> list[list[bytes]]:
    """Return a list that collects the commands propagated to replicas from here on."""
    stream: list[list[bytes]] = []
    redis.node.replication.is_feeding = True
    redis.node.replication.feed = lambda database, args: stream.append(list(args))  # type: ignore[method-assign]
    return stream


@pytest.fixture
def redis() -> Harness:
    return Harness()


# What is sent ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("clustered", [False, True])
def test_key_is_deleted_after_the_target_confirms(clustered: bool) -> None:
    redis = Harness(clustered=clustered)
    redis.run("SET", "k", "value", "PX", 7000)
    stream, observer = record_propagation(redis), RecordingObserver()
    redis.node.observers.append(observer)
    redis.advance(1000)
    reply, batch = migrate(redis)
    (restore,) = get_sent_requests(batch)
    assert restore[:3] == [b"RESTORE-ASKING" if clustered else b"RESTORE", b"k", b"6000"] and len(restore) == 4
    assert payload.restore(restore[3]) == b"value"
    assert redis.run("GET", "k") == b"value" and stream == []
    finish(batch, "+OK")
    assert reply.ready and reply.value == "OK"
    assert redis.run("EXISTS", "k") == 0
    assert stream == [[b"DEL", b"k"]] and observer.seen == [("del", b"k")]
    assert not redis.node.flags.mask and redis.run("MIGRATE", *TARGET, "k", 0, 500) == "NOKEY"


def test_options_credentials_and_database_are_sent(redis: Harness) -> None:
    redis.run("MSET", "a", 1, "b", 2)
    reply, batch = migrate(redis, "copy", "REPLACE", "auth2", "me", "keys", "KEYS", "b", "nothing", "a", key="")
    assert batch.keys == [b"b", b"a"]
    requests = get_sent_requests(batch, selected=-1)  # The database is not known on a new connection.
    assert requests[:2] == [[b"AUTH", b"me", b"keys"], [b"SELECT", b"0"]]
    assert [(one[1], one[-1]) for one in requests[2:]] == [(b"b", b"REPLACE"), (b"a", b"REPLACE")]
    finish(batch, "+OK", "+OK", "+OK", "+OK")
    assert reply.value == "OK" and redis.run("EXISTS", "a", "b") == 2


def test_large_value_is_written_in_chunks(redis: Harness) -> None:
    names = [f"member:{number}" * 5 for number in range(20_000)]
    redis.run("SADD", "k", *names)
    _, batch = migrate(redis)
    chunks = list(batch.encode_requests(0))
    assert chunks.count(b"") > 3, "the writer must yield to the event loop"
    (restore,) = RequestParser().feed(b"".join(chunks))
    value: Any = payload.restore(restore[3])
    assert set(value.members()) == {name.encode() for name in names}


def test_key_that_expires_before_its_turn_is_not_sent(redis: Harness) -> None:
    redis.run("SET", "a", "x", "PX", 10)
    redis.run("SET", "b", "x", "PX", 10)
    reply, batch = migrate(redis, "KEYS", "a", "b", key="")
    requests = batch.encode_requests(0)
    assert b"RESTORE" in next(filter(None, requests))
    redis.advance(20)
    rest = b"".join(requests)
    assert b"RESTORE" not in rest
    finish(batch, "+OK")
    assert reply.value == "OK" and redis.run("EXISTS", "a", "b") == 0


# Payload versions -----------------------------------------------------------------------------------------------------

WRONG = "-ERR DUMP payload version or checksum are wrong"
BAD = "-ERR Bad data format"


def get_payload_versions(requests: list[list[bytes]]) -> dict[bytes, int]:
    """Return the RDB version of each key's payload."""
    return {one[1]: payload.payload_version(one[3]) for one in requests}


def get_retried_requests(batch: MigrateBatch) -> list[list[bytes]]:
    """Return the requests that are sent again after the target has rejected a payload."""
    assert batch.has_retries and not batch.is_complete
    return RequestParser().feed(b"".join(batch.encode_retries()))


def create_expiring_hash(redis: Harness, key: str) -> None:
    redis.run("HSET", key, "f", "v", "g", "w")
    redis.run("HPEXPIRE", key, 10**6, "FIELDS", 1, "f")


def test_rejected_payload_is_retried_in_an_older_version(redis: Harness) -> None:
    redis.run("SET", "text", "x")
    redis.run("SADD", "k", "a", "b")
    reply, batch = migrate(redis, "KEYS", "text", "k", key="")
    assert get_payload_versions(get_sent_requests(batch)) == {b"text": 6, b"k": 11}
    assert [batch.on_reply(line.encode()) for line in ("+OK", WRONG)] == [False, False]
    assert batch.confirmed_keys == [b"text"]
    (second,) = get_retried_requests(batch)
    assert get_payload_versions([second])[b"k"] <= 10 and set(cast(Any, payload.restore(second[3])).members()) == {
        b"a",
        b"b",
    }
    finish(batch, "+OK")
    assert reply.value == "OK" and redis.run("DBSIZE") == 0
    redis.run("SADD", "next", "a", "b")
    create_expiring_hash(redis, "h")
    _, following = migrate(redis, "KEYS", "next", "h", key="")
    assert batch.version == 10
    found = get_payload_versions(RequestParser().feed(b"".join(following.encode_requests(0, batch.version))))
    assert found[b"next"] <= 10 and found[b"h"] == 80, "the expiry times must not be dropped"


@pytest.mark.parametrize("known", [80, 12])
def test_expiring_fields_are_sent_in_a_version_that_the_target_reads(redis: Harness, known: int) -> None:
    """Valkey 9 and Redis 7.4 each read only their own format."""
    create_expiring_hash(redis, "k")
    deadlines = redis.run("HPEXPIRETIME", "k", "FIELDS", 2, "f", "g")
    reply, batch = migrate(redis)
    requests = get_sent_requests(batch)
    assert get_payload_versions(requests) == {b"k": 80}
    if known == 12:
        assert not batch.on_reply(WRONG.encode())
        requests = get_retried_requests(batch)
        assert get_payload_versions(requests) == {b"k": 12}
    finish(batch, "+OK")
    assert reply.value == "OK" and batch.version == known
    assert redis.run("RESTORE", *requests[0][1:]) == "OK"
    assert redis.run("HPEXPIRETIME", "k", "FIELDS", 2, "f", "g") == deadlines


@pytest.mark.parametrize(
    ("what", "answers", "why"),
    [
        ("fields", [WRONG, WRONG], "the target does not support hash field expiry"),
        ("fields", [WRONG, BAD], "the target does not support hash field expiry"),
        ("json", [BAD], "the target has no module for values of type ReJSON-RL"),
        ("set", [WRONG, BAD], "the target cannot read this set"),
        ("text", [BAD], "the target cannot read this string"),
    ],
)
def test_key_stays_if_the_target_supports_none_of_its_encodings(
    redis: Harness, what: str, answers: list[str], why: str
) -> None:
    match what:
        case "fields":
            create_expiring_hash(redis, "k")
        case "json":
            redis.run("JSON.SET", "k", "$", "{}")
        case "set":
            redis.run("SADD", "k", "a", "b")
        case _:
            redis.run("SET", "k", "x")
    reply, batch = migrate(redis)
    get_sent_requests(batch)
    if len(answers) == 2:
        assert not batch.on_reply(answers[0].encode())
        get_retried_requests(batch)
    finish(batch, answers[-1])
    assert reply.value.text == f"ERR Target instance replied with error: {answers[0][1:]} ({why})"
    assert redis.run("EXISTS", "k") == 1 and not redis.node.flags.mask


def test_connection_loss_before_the_retry_keeps_the_key(redis: Harness) -> None:
    redis.run("SADD", "k", "a", "b")
    reply, batch = migrate(redis)
    get_sent_requests(batch)
    assert not batch.on_reply(WRONG.encode())
    batch.fail()
    assert reply.value.text == "IOERR error or timeout reading to target instance" and redis.run("EXISTS", "k") == 1


# Failures -------------------------------------------------------------------------------------------------------------


def test_error_for_one_key_keeps_only_that_key(redis: Harness) -> None:
    redis.run("MSET", "a", 1, "b", 2, "c", 3)
    stream = record_propagation(redis)
    reply, batch = migrate(redis, "KEYS", "a", "b", "c", key="")
    get_sent_requests(batch)
    finish(batch, "+OK", "-BUSYKEY Target key name already exists.", "+OK")
    assert isinstance(reply.value, CommandError)
    assert reply.value.text == "ERR Target instance replied with error: BUSYKEY Target key name already exists."
    assert redis.run("KEYS", "*") == [b"b"] and stream == [[b"DEL", b"a", b"c"]]
    assert redis.node.stats.errors == {"ERR": 1}


@pytest.mark.parametrize("lines", [["-WRONGPASS no", "+OK", "+OK"], ["+OK", "-ERR DB index is out of range", "+OK"]])
def test_a_refused_password_or_database_moves_nothing(redis: Harness, lines: list[str]) -> None:
    redis.run("SET", "k", 1)
    reply, batch = migrate(redis, "AUTH", "x")
    get_sent_requests(batch, selected=-1)
    finish(batch, *lines)
    (refusal,) = [line[1:] for line in lines if line[0] == "-"]
    assert reply.value.text == f"ERR Target instance replied with error: {refusal}"
    assert redis.run("GET", "k") == b"1"


def test_connection_failures_are_reported_as_ioerr(redis: Harness) -> None:
    redis.run("MSET", "a", 1, "b", 2)
    reply, batch = migrate(redis, "KEYS", "a", "b", key="")
    batch.fail(MigrateFailure.CONNECTING)
    assert reply.value.text == "IOERR error or timeout connecting to the client"
    reply, batch = migrate(redis, "KEYS", "a", "b", key="")
    next(batch.encode_requests(0))
    batch.fail()
    assert reply.value.text == "IOERR error or timeout writing to target instance"
    assert redis.run("EXISTS", "a", "b") == 2
    reply, batch = migrate(redis, "KEYS", "a", "b", key="")
    get_sent_requests(batch)
    assert not batch.on_reply(b"+OK")
    batch.fail()
    assert reply.value.text == "IOERR error or timeout reading to target instance"
    assert redis.run("KEYS", "*") == [b"b"], "what was confirmed has gone"


def test_a_node_that_became_a_replica_removes_nothing(redis: Harness) -> None:
    redis.run("SET", "k", 1)
    reply, batch = migrate(redis)
    get_sent_requests(batch)
    redis.node.flags.set(SlowPathFlags.REPLICA, True)
    finish(batch, "+OK")
    assert reply.value.text.startswith("UNBLOCKED ")
    assert redis.run("GET", "k") == b"1" and not redis.node.flags.mask & SlowPathFlags.MIGRATING_KEYS


def test_migration_continues_after_the_client_disconnects(redis: Harness) -> None:
    other = redis.connect()
    redis.run("SET", "k", 1)
    reply, batch = migrate(redis, client=other)
    get_sent_requests(batch)
    redis.node.remove_client(other)
    finish(batch, "+OK")
    assert not reply.ready and redis.run("EXISTS", "k") == 0


@pytest.mark.parametrize(
    ("request_", "text"),
    [
        ("a b c 0 0 KEYS d", "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string"),
        ("a b c d e", "ERR value is not an integer or out of range"),
        ("a b c 0 x", "ERR value is not an integer or out of range"),
        ("a b c 0 0 FOO", "ERR syntax error"),
        ("a b c 0 0 AUTH", "ERR syntax error"),
        ("a b c 0 0 AUTH2 x", "ERR syntax error"),
    ],
)
def test_invalid_requests_are_rejected(redis: Harness, request_: str, text: str) -> None:
    assert redis.error("MIGRATE", *request_.split()) == text


def test_migrate_is_rejected_in_a_transaction(redis: Harness) -> None:
    redis.run("SET", "k", 1)
    redis.run("MULTI")
    assert redis.run("MIGRATE", *TARGET, "k", 0, 500) == "QUEUED"
    (refused,) = cast(Any, redis.run("EXEC"))
    assert refused.text.startswith("ERR MIGRATE inside MULTI is not allowed")


# Requests that wait for a migrating key -------------------------------------------------------------------------------


def attempt(redis: Harness, client: Client, line: str) -> object:
    """Run the request `line` as `client`, and return its reply or "waits"."""
    try:
        return redis.node.executor.execute(client, [word.encode() for word in line.split()])
    except Postponed:
        return "waits"


@pytest.mark.parametrize(
    "line",
    [
        "SET k 2",
        "DEL other k",
        "EXPIRE k 10",
        "RENAME k x",
        "RENAME other k",
        "FLUSHALL",
        "SWAPDB 0 1",
        "MIGRATE h 1 k 0 0",
        "GETDEL k",
    ],
)
def test_write_to_a_migrating_key_waits(redis: Harness, line: str) -> None:
    redis.run("MSET", "k", 1, "other", 2)
    other = redis.connect()
    reply, batch = migrate(redis)
    requests = get_sent_requests(batch)
    assert attempt(redis, other, line) == "waits"
    assert ("resume_clients",) not in redis.io.calls
    finish(batch, "+OK")
    assert reply.value == "OK" and payload.restore(requests[0][3]) in (1, b"1")
    assert redis.io.calls[-1] == ("resume_clients",)
    assert redis.run("EXISTS", "k") == 0
    if line == "RENAME k x":
        with pytest.raises(CommandError):
            attempt(redis, other, line)
    elif line.startswith("MIGRATE"):
        assert attempt(redis, other, line) == "NOKEY"
    else:
        assert attempt(redis, other, line) != "waits"


@pytest.mark.parametrize("line", ["GET k", "SET other 3", "STRLEN k", "RENAME other x", "MGET k other", "PING"])
def test_request_that_writes_no_migrating_key_does_not_wait(redis: Harness, line: str) -> None:
    redis.run("MSET", "k", 1, "other", 2)
    _, batch = migrate(redis)
    get_sent_requests(batch)
    assert attempt(redis, redis.connect(), line) != "waits"
    finish(batch, "+OK")
    assert ("resume_clients",) not in redis.io.calls


def test_a_transaction_waits_as_a_whole(redis: Harness) -> None:
    redis.run("MSET", "k", 1, "other", 2)
    other = redis.connect()
    _, batch = migrate(redis)
    get_sent_requests(batch)
    for line, reply in (("MULTI", "OK"), ("INCR other", "QUEUED"), ("INCR k", "QUEUED"), ("EXEC", "waits")):
        assert attempt(redis, other, line) == reply
    assert redis.run("GET", "other") == b"2"
    finish(batch, "+OK")
    assert attempt(redis, other, "EXEC") == [3, 1]


def test_blocked_blmove_does_not_write_to_a_migrating_key(redis: Harness) -> None:
    waiting = redis.connect()
    redis.run("RPUSH", "k", "a")
    moved = redis.node.executor.execute(waiting, [b"BLMOVE", b"source", b"k", b"LEFT", b"RIGHT", b"0"])
    assert isinstance(moved, Deferred)
    _, batch = migrate(redis)
    get_sent_requests(batch)
    redis.run("RPUSH", "source", "x")
    assert not moved.ready and redis.run("LLEN", "source") == 1
    finish(batch, "+OK")
    assert moved.value == b"x" and redis.run("LRANGE", "k", 0, -1) == [b"x"] and redis.run("EXISTS", "source") == 0


def test_several_migrations_can_run_at_once(redis: Harness) -> None:
    redis.run("MSET", "a", 1, "b", 2)
    _, one = migrate(redis, key="a")
    _, other = migrate(redis, key="b", client=redis.connect())
    get_sent_requests(one)
    get_sent_requests(other)
    finish(other, "+OK")
    assert attempt(redis, redis.connect(), "SET a 2") == "waits"
    assert attempt(redis, redis.connect(), "SET b 2") == "OK"
    finish(one, "+OK")
    assert redis.run("KEYS", "*") == [b"b"] and not redis.node.flags.mask


# Key specs and redaction ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("request_", "keys"),
    [
        (["h", "p", "k", "0", "0", "COPY"], ["k"]),
        (["h", "p", "", "0", "0", "COPY", "KEYS", "a", "b"], ["a", "b"]),
        (["h", "p", "", "0", "0", "AUTH", "keys", "KEYS", "a", "b"], ["a", "b"]),
        (["h", "p", "", "0", "0", "AUTH2", "KEYS", "a", "KEYS", "b"], ["b"]),
        (["h", "p", "x", "0", "0", "KEYS", "a"], []),
    ],
)
def test_migrate_declares_its_keys(redis: Harness, request_: list[str], keys: list[str]) -> None:
    found = COMMANDS.resolve([b"migrate"]).get_keys([b"MIGRATE", *map(str.encode, request_)])
    assert found == [key.encode() for key in keys]


def test_passwords_are_redacted() -> None:
    redacted = redact_passwords([b"MIGRATE", b"h", b"1", b"", b"0", b"0", b"AUTH2", b"me", b"pw", b"KEYS", b"auth", b"x"])
    assert redacted[6:] == [b"AUTH2", b"(redacted)", b"(redacted)", b"KEYS", b"auth", b"x"]


# Blocked clients and SETSLOT ------------------------------------------------------------------------------------------


def make_three_shard_node() -> tuple[Harness, int, str]:
    """Return a node that owns a third of the slots, one of those slots, and a key in it."""
    cluster = three_shard_machine()
    cluster.step(Tick(), NOW)
    redis = Harness(cluster=cluster)
    redis.node.set_time(NOW)
    slot, key = next((key_slot(key.encode()), key) for key in map(str, range(1000)) if key_slot(key.encode()) < THIRD)
    redis.node.on_slots_changed()
    return redis, slot, key


def test_client_blocked_on_an_importing_slot_stays_blocked() -> None:
    redis, _, _ = make_three_shard_node()
    key = next(key for key in map(str, range(1000)) if THIRD <= key_slot(key.encode()) < 2 * THIRD)
    operator = redis.connect()
    order = [b"CLUSTER", b"SETSLOT", b"%d" % key_slot(key.encode()), b"IMPORTING", B.encode()]
    assert isinstance(redis.node.executor.execute(operator, order), Deferred)
    redis.run("ASKING")
    waiting = redis.node.executor.execute(redis.client, [b"BLPOP", key.encode(), b"0"])
    assert isinstance(waiting, Deferred)
    redis.node.executor.execute(operator, [b"CLUSTER", b"SETSLOT", b"5", b"MIGRATING", B.encode()])
    redis.node.on_slots_changed()
    assert not waiting.ready
    redis.node.executor.execute(operator, [b"ASKING"])
    redis.node.executor.execute(operator, [b"RPUSH", key.encode(), b"x"])
    assert waiting.value == [key.encode(), b"x"]


def test_consecutive_setslot_commands_are_saved_once() -> None:
    """They take effect at once, and are answered after they are saved."""
    redis, slot, _ = make_three_shard_node()
    importing_slot = SLOTS[C][0]
    commands = [(slot, "MIGRATING", B), (importing_slot, "IMPORTING", C), (SLOTS[B][0], "NODE", ME)]
    redis.io.calls.clear()
    replies = [
        redis.node.executor.execute(redis.client, [b"CLUSTER", b"SETSLOT", b"%d" % one, step.encode(), node.encode()])
        for one, step, node in commands
    ]
    cluster = redis.node.cluster
    assert cluster is not None and cluster.slotmap.migrating == {slot: B} and cluster.slotmap.owner_of(SLOTS[B][0]) == ME
    assert not redis.io.calls and not any(isinstance(reply, Deferred) and reply.ready for reply in replies)
    while redis.io.pending_callbacks:
        redis.io.pending_callbacks.pop(0)()
    assert [reply.value for reply in replies if isinstance(reply, Deferred)] == ["OK"] * 3
    assert [effect for _, effect in redis.io.calls if isinstance(effect, Persist)] == [Persist(durable=True)]
    assert isinstance(redis.io.calls[0][1], Persist), "saved before any message is sent"


def test_setslot_reports_a_failure_to_save(monkeypatch: pytest.MonkeyPatch) -> None:
    redis, slot, _ = make_three_shard_node()
    order = [b"CLUSTER", b"SETSLOT", b"%d" % slot, b"MIGRATING", B.encode()]
    reply = redis.node.executor.execute(redis.client, order)

    def full() -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(redis.io, "require_saved_cluster", full)
    while redis.io.pending_callbacks:
        redis.io.pending_callbacks.pop(0)()
    assert isinstance(reply, Deferred) and isinstance(reply.value, CommandError)
    assert reply.value.text == "ERR error saving the cluster node config: No space left on device"
