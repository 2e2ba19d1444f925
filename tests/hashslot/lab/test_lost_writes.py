"""The lab's count of lost writes, against a fake shard that can lose its latest appends."""

import asyncio

from hashslot.client.options import ConnectOptions
from hashslot.cluster.slots import key_slot
from hashslot.lab import lost_writes
from hashslot.lab.lost_writes import LIST_LENGTH, RETAINED_LISTS, CheckedWriter, choose_hash_tags
from hashslot.verify.history import Outcome

NODE = ("127.0.0.1", 7000)


class FakeShard:
    """Replaces the routing client. `log` holds the key and value of every append that the shard has."""

    def __init__(self):
        self.log, self.expiring, self.outcome = [], set(), Outcome.OK

    async def execute(self, request):
        command, key, *args = request
        if self.outcome is not Outcome.OK:
            return self.outcome, None, NODE
        if command == "RPUSH":
            self.log.append((key, args[0]))
        elif command == "DEL":
            self.log = [entry for entry in self.log if entry[0] != key]
        elif command == "EXPIRE":
            self.expiring.add(key)
        values = [b"%d" % value for name, value in self.log if name == key]
        return Outcome.OK, values if command == "LRANGE" else len(values), NODE


def append_and_check(writer, count):
    async def run():
        for _ in range(count):
            await writer.append()
        return await writer.check()

    return asyncio.run(run())


def test_writes_that_were_already_read_back_count_once_when_they_are_lost():
    shard = FakeShard()
    writer = CheckedWriter(shard, "{1}:")
    assert append_and_check(writer, LIST_LENGTH + 5) and writer.lost == 0
    del shard.log[-12:]  # From both lists.
    shard.expiring.discard("{1}:1")
    assert append_and_check(writer, 3) and writer.lost == 12
    assert append_and_check(writer, 3) and writer.lost == 12
    assert writer.acknowledged == {NODE: LIST_LENGTH + 11} and shard.expiring == {"{1}:0", "{1}:1"}


def test_unacknowledged_writes_and_failed_reads_are_not_losses():
    shard = FakeShard()
    writer = CheckedWriter(shard, "{1}:")
    append_and_check(writer, 5)
    checked_s = writer.checked_s
    for shard.outcome in (Outcome.UNKNOWN, Outcome.REFUSED):
        assert not append_and_check(writer, 5)
    assert (writer.lost, writer.checked_s) == (0, checked_s)
    shard.outcome = Outcome.OK
    assert append_and_check(writer, 1) and (writer.lost, writer.acknowledged[NODE]) == (0, 6)


def test_old_lists_are_deleted_and_their_losses_are_remembered():
    shard = FakeShard()
    writer = CheckedWriter(shard, "{1}:")
    append_and_check(writer, 10)
    del shard.log[-4:]
    append_and_check(writer, 0)
    append_and_check(writer, 5 * LIST_LENGTH)
    assert writer.lost == 4 and LIST_LENGTH < len(shard.log) <= RETAINED_LISTS * LIST_LENGTH


def test_list_that_may_have_expired_is_not_checked(monkeypatch):
    shard = FakeShard()
    writer = CheckedWriter(shard, "{1}:")
    append_and_check(writer, 10)
    shard.log.clear()
    monkeypatch.setattr(lost_writes, "_MAX_LIST_AGE_S", -1)
    assert append_and_check(writer, 0) and writer.lost == 0


def test_every_sixteenth_of_the_slots_has_a_writer():
    assert [key_slot(b"lab:{%d}:1" % tag) // 1024 for tag in choose_hash_tags()] == list(range(16))


def test_each_shard_gets_checked_writes_also_if_it_is_small_or_added_later(monkeypatch):
    shard, stop = FakeShard(), asyncio.Event()
    monkeypatch.setattr(lost_writes, "RoutingClient", lambda *_: shard)
    monkeypatch.setattr(lost_writes, "_WRITE_INTERVAL_S", 0)
    first = [f"shard {slot * 40 // 16384}" for slot in range(16384)]
    layouts = [first, [*first[:-2], "", "new"]]

    def get_owners():
        if set(layouts[0]) - {""} <= {layouts[0][key_slot(key.encode())] for key in {key for key, _ in shard.log}}:
            layouts.pop(0) if layouts[1:] else stop.set()
        return layouts[0]

    writing = lost_writes.LostWriteCounter(ConnectOptions()).write(10_000, 0, stop, get_owners)
    asyncio.run(asyncio.wait_for(writing, 60))
    assert len({key.partition("}")[0] for key, _ in shard.log}) == 41
