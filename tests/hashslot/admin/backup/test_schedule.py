"""`backup --keep` and `--every` keep a series of backups."""

import signal

import pytest

from hashslot.admin.backup import download
from hashslot.admin.remote.connection import AdminConnection, parse_host_port
from tests.support.admin_tool import run
from tests.support.faults.clocks import pass_second
from tests.support.processes.forked import fork
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port

pytestmark = pytest.mark.real


def list_backups(root):
    return sorted(path.parent.name for path in root.glob("*/manifest.json"))


def test_only_a_successful_backup_deletes_older_ones_and_nothing_else(single, tmp_path):
    server, root = single(), tmp_path / "backups"
    for name in ("monday", "2020-01-01T000000Z", "2020-01-02T000000Z", "2020-01-03T000000Z", "2999-01-01T000000Z"):
        run("backup", server.address, root / name)
    (root / "2020-01-03T000000Z" / "manifest.json").unlink()
    before = list_backups(root)
    run("backup", f"127.0.0.1:{free_port()}", root, "--keep", 1, status=1)
    assert list_backups(root) == before and not (root / "backup.prom").exists()

    run("backup", server.address, root, "--keep", 2)
    old, new, *others = list_backups(root)
    assert (old, others) == ("2020-01-02T000000Z", ["2999-01-01T000000Z", "monday"])
    assert len(list(root.iterdir())) == 5
    assert str(root / new) in run("restore", server.address, root, status=1).output
    run("restore", server.address, root / new, "--dry-run")
    pass_second()
    run("backup", server.address, root, "--keep", 1)
    assert len(list_backups(root)) == 3 and list_backups(root)[0] > new
    assert "needs --keep" in run("backup", server.address, root, "--every", "1h", status=2).output
    assert "needs a unit" in run("backup", server.address, root, "--every", "2", status=2).output


def test_only_backups_and_their_remains_are_deleted(single, tmp_path):
    server, root = single(), tmp_path / "backups"
    run("backup", server.address, root / "2020-01-01T000000Z")
    foreign = ["01T000000Z/notes.txt", "02T000000Z/postgres.sql", "03T000000Z/manifest.json", "04T000000Z"]
    for name in (*foreign, "05T000000Z/shard-1.rdb.part", "05T000000Z/manifest.json.0123456789ab.tmp"):
        (path := root / f"2020-01-{name}").parent.mkdir(exist_ok=True)
        path.write_text("{}")
    assert run("backup", server.address, root, "--keep", 1).output.count("Keeping") == len(foreign)
    assert all((root / f"2020-01-{name}").exists() for name in foreign) and not (root / "2020-01-05T000000Z").exists()


def test_repeated_backups_outlast_a_failure(single, tmp_path):
    server, root, log = single(), tmp_path / "backups", tmp_path / "log"
    log.touch()
    process = fork(["cluster", "backup", server.address, str(root), "--keep", "1", "--every", "1s"], log)
    try:
        until(lambda: list_backups(root), "a backup")
        server.execute("ACL", "SETUSER", "default", "-psync", "-sync")
        until(lambda: "Trying again" in log.read_text(), "a failure")
        (last,) = list_backups(root)
        server.execute("ACL", "SETUSER", "default", "+@all")
        until(lambda: list_backups(root)[0] > last, "another backup")
    finally:
        process.send_signal(signal.SIGTERM)
    assert process.wait(30) == 130


def test_address_that_leads_to_several_servers_gives_no_backup(single, tmp_path, monkeypatch):
    first, second = single(), parse_host_port(single().address)
    monkeypatch.setattr(download, "AdminConnection", lambda _, *args, **kwargs: AdminConnection(second, *args, **kwargs))
    assert "leads to several servers" in run("backup", first.address, tmp_path / "bk", "--keep", 1, status=1).output
    assert list_backups(tmp_path / "bk") == []
