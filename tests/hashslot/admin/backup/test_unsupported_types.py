"""`restore` with the types that Redis 8.12 and Valkey 9.2 have added. An older server stands in for those releases."""

import pytest

from hashslot.admin.backup.download import SnapshotDownload
from hashslot.admin.remote.connection import AdminConnection
from hashslot.node.binary.crc64 import crc64
from tests.hashslot.admin.backup.following import NO_REPLICATION, follow
from tests.support.admin_tool import run
from tests.support.generators.rdb_samples import seal

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("short_waits")]

PATH_HASH = b"\x17", b"\x02\x02/a\x02\x01f\x01v\x01g\xc0\x07\x02/b\x01\x01f\x01v"
VALKEY_SET = b"\x18", b"\x02\x01a" + bytes(8) + b"\x01b" + b"\xff" * 8
REDIS_SET = b"\x22", b"bytes of an unknown layout"
NEW_TYPES = [
    pytest.param("valkey", b"VALKEY081", PATH_HASH, "a path hash (type 23)", id="path-hash"),
    pytest.param("valkey", b"VALKEY081", VALKEY_SET, "a set whose members expire (type 24)", id="valkey-set"),
    pytest.param("redis8", b"REDIS0017", REDIS_SET, "a set whose members expire (type 34)", id="redis-set"),
]
PLACEHOLDER = b"\x00\x03new\x0bplaceholder"
"""The record of the key that gets the new type."""


def convert_file(data, header, value):
    """Return the RDB `data` with another `header`, and `value` in place of the placeholder."""
    body = header + data[len(header) : -8].replace(PLACEHOLDER, value[0] + b"\x03new" + value[1])
    return body + crc64(body).to_bytes(8, "little")


def pretend_new_type(monkeypatch, source, header, value):
    """Make the snapshots and DUMP payloads of `source` have `value` in place of the placeholder."""
    download, execute_many = SnapshotDownload.run, AdminConnection.execute_many

    def convert_snapshot(self, file):
        position = download(self, file)
        if self.host.port == source.port:
            file.flush()
            with open(file.name, "rb") as written:
                data = convert_file(written.read(), header, value)
            file.seek(0)
            file.truncate(file.write(data))
        return position

    def convert_dumps(*arguments):
        payload = seal(b"".join(value), int(header[-2:]))
        is_placeholder = lambda reply: isinstance(reply, bytes) and reply.startswith(b"\x00\x0bplaceholder")  # noqa: E731
        return [payload if is_placeholder(reply) else reply for reply in execute_many(*arguments)]

    monkeypatch.setattr(SnapshotDownload, "run", convert_snapshot)
    monkeypatch.setattr(AdminConnection, "execute_many", convert_dumps)


def fill(source):
    source.client.mset({"new": "placeholder"} | {f"k{number}": number for number in range(100)})


@pytest.mark.parametrize("options", [(), NO_REPLICATION], ids=["replication", "scan"])
@pytest.mark.parametrize("existing", ["refuse", "keep"])
@pytest.mark.parametrize(("kind", "header", "value", "name"), NEW_TYPES)
def test_key_of_a_server_is_named_and_can_be_left_out(single, monkeypatch, kind, header, value, name, existing, options):
    source, target = single(kind, *options), single()
    fill(source)
    pretend_new_type(monkeypatch, source, header, value)
    restore = "restore", target.address, source.address, "--existing", existing, "--yes"
    output = run(*restore, status=1).output
    assert f"Cannot restore 'new', because it is {name}, which is not supported." in output
    assert "Pass --skip-unsupported" in output and ".rdb" not in output and not target.client.dbsize()
    assert "Everything that was not left out" in run(*restore, "--skip-unsupported").output
    assert target.client.dbsize() == 100 and not target.client.exists("new")


@pytest.mark.parametrize(("kind", "header", "value", "name"), NEW_TYPES)
@pytest.mark.parametrize("exists_at_first", [False, True])
def test_following_goes_on_past_such_a_key(single, monkeypatch, kind, header, value, name, exists_at_first):
    source, target = single(kind), single()
    pretend_new_type(monkeypatch, source, header, value)
    if exists_at_first:
        fill(source)

    def write():
        fill(source)
        yield
        source.client.set("k1", "changed")
        yield

    output = follow(monkeypatch, write(), target.address, source.address, "--skip-unsupported")
    assert "except for 1 that it cannot take" in output
    assert target.client.dbsize() == 100 and target.client.get("k1") == b"changed"


@pytest.mark.parametrize(("kind", "header", "value", "name"), NEW_TYPES)
def test_file_is_restored_without_such_a_key_or_the_error_has_a_way_on(single, kind, header, value, name):
    source, target = single(kind), single()
    fill(source)
    source.client.save()
    path = source.directory / "dump.rdb"
    path.write_bytes(convert_file(path.read_bytes(), header, value))
    restore = "restore", target.address, path, "--yes"
    assert f"it is {name}" in run(*restore, status=1).output
    if kind == "valkey":
        assert "1 left out" in run(*restore, "--skip-unsupported").output and target.client.dbsize() == 100
    else:
        assert "the URL of a running server" in run(*restore, "--skip-unsupported", status=1).output
        assert not target.client.dbsize()
