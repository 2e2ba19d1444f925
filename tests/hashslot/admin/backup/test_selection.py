"""`restore` chooses and renames keys by --match, --tag and --db."""

import time

import pytest

from hashslot.node.persistence import raw_values
from hashslot.plan.reading.sources import WorkloadSource
from tests.hashslot.admin.backup.datasets import LIBRARY, read_all
from tests.support.admin_tool import run

pytestmark = pytest.mark.real


def back_up(tmp_path, source, *databases):
    for number, keys in enumerate(databases):
        with source.connect(db=number) as client:
            client.mset(keys)
    run("backup", source.address, tmp_path / "backup")
    return tmp_path / "backup"


def test_keys_are_selected_and_renamed_as_the_dry_run_shows(tmp_path, single, cluster, monkeypatch):
    monkeypatch.setattr(raw_values, "PIECE_BYTES", 1000)
    source, target = single(), cluster().servers
    source.client.rpush("user:7:long", *range(300_000))
    source.client.function_load(LIBRARY)
    backup = back_up(tmp_path, source, {"user:7:cart": 1, "jobs": 2, "other": 3}, {"user:7:cart": 4, "page": 5})
    restore = ("restore", target[0].address, backup, "--match", "user:*", "--match", "jobs", "--tag", "user:{*}:*")
    assert "Move a database with --db" in run(*restore, "--yes", status=1).output
    restore += ("--tag", "+{q}jobs", "--tag", "usr:{*}", "--db", "1=cache:")
    output = run(*restore, "--dry-run").output
    assert "'jobs' -> '{q}jobs'" in output and "'user:7:cart' of database 1 -> 'cache:user:{7}:cart'" in output
    assert "4 keys match" in output and "--tag usr:{*} applies to no key" in output and not read_all(*target)
    run(*restore, "--yes")
    assert {key: value for key, (_, value) in read_all(*target).items()} == {
        b"user:{7}:cart": b"1",
        b"user:{7}:long": [b"%d" % number for number in range(300_000)],
        b"{q}jobs": b"2",
        b"cache:user:{7}:cart": b"4",
    }
    assert not target[0].client.function_list()


@pytest.mark.parametrize(
    ("databases", "rules", "names"),
    [
        ([{"cache:a": 1}, {"a": 1}], ("--db", "1=cache:"), "'cache:a' and 'a' of database 1 would both become 'cache:a'"),
        ([{"u:1": 1, "u:{1}": 2}], ("--tag", "u:{*}"), "would both become 'u:{1}'"),
    ],
)
def test_two_keys_with_one_new_name_are_refused_before_any_write(tmp_path, single, databases, rules, names):
    backup, target = back_up(tmp_path, single(), *databases), single()
    output = run("restore", target.address, backup, *rules, "--existing", "replace", "--yes", status=1).output
    assert names in output and not target.info("keyspace")


def test_pattern_that_matches_nothing_is_an_error(tmp_path, single):
    backup = back_up(tmp_path, source := single(), {"orders:1": 1})
    assert (
        "no key matches"
        in run("restore", source.address, backup, "--match", "orders", "--existing", "keep", status=1).output
    )


def test_renamed_destination_of_a_compaction_rule_is_refused(single):
    source, target = single(), single()
    for line in ("TS.CREATE raw", "TS.CREATE sums", "TS.CREATERULE raw sums AGGREGATION sum 10"):
        source.execute(*line.split())
    assert "renamed series" in run("restore", target.address, source.address, "--tag", "+{t}*", "--yes", status=1).output


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ((".", "--tag", "user:*"), "Invalid tag"),
        ((".", "--db", "1"), "such as 1=cache:"),
        ((".", "--db", "1=a", "--db", "1=b"), "two prefixes"),
        ((".", "--until", "10"), "neither an age"),
        ((".", "--until", "2027-01-05 14:30"), "has no time zone"),
        ((".", "--until", "2999-01-01T00:00:00Z"), "in the future"),
        ((".", "--follow"), "needs the URL"),
        (("127.0.0.1:1", "--until", "10m"), "Give its directory"),
        (("redis://127.0.0.1:1/1",), "pass --only-db 1"),
        (("missing",), "does not exist"),
    ],
)
def test_mistaken_option_names_its_remedy(arguments, message):
    assert message in run("restore", "127.0.0.1:1", *arguments, status=2).output


@pytest.mark.parametrize(("hours", "is_refused"), [(2, True), (11, True), (-1, False), (-11, False)])
def test_time_of_day_that_is_hours_ahead_is_not_taken_for_yesterday(hours, is_refused):
    moment = time.strftime("%H:%M:%SZ", time.gmtime(time.time() + 3600 * hours))
    assert ("in the future" in run("restore", "127.0.0.1:1", "missing", "--until", moment, status=2).output) == is_refused


def test_plan_reads_the_directory_of_a_backup(tmp_path, single):
    source = WorkloadSource(back_up(tmp_path, single(), {"a": 1, "b": 2}))
    assert sorted(record.key for record in source.read()) == [b"a", b"b"] and source.format == "backup"
