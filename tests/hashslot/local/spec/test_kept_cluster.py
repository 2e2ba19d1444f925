"""The mode and the storage that `hashslot up` gives its nodes, at the first start and at later ones. No node is started."""

import json
import shutil

import pytest

from hashslot.local.launching.cluster_setup import ClusterSetup
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.spec.kept_cluster import describe_promise, is_synchronous
from hashslot.node.runtime.configuration import read_config

SYNCHRONOUS = (True, "yes", "always")
ASYNCHRONOUS = (False, "yes", "everysec")


def prepare(directory, line="", nodes=None):
    """Return whether the nodes would be synchronous, their `appendonly` and `appendfsync`, and the notices."""
    setup = ClusterSetup(LaunchOptions(nodes, port=0, directory=directory, options=line.split()))
    try:
        notices = " ".join(setup.prepare())
        config = read_config(setup.build_node_arguments(setup.children[0]))
    finally:
        setup.lock.close()
        if setup.free_ports:
            setup.free_ports.close()
        if directory is None:
            shutil.rmtree(setup.directory)
    return (is_synchronous(config), config.format_value("appendonly"), config.format_value("appendfsync")), notices


def edit_manifest(directory, **fields):
    path = directory / "cluster.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | fields))


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("", SYNCHRONOUS),
        ("--appendonly yes --appendfsync always", SYNCHRONOUS),
        ("--min-sync-replicas 1", SYNCHRONOUS),
        ("--sync-eligible no", ASYNCHRONOUS),
        ("--target-sync-replicas 0", ASYNCHRONOUS),
        ("--appendfsync everysec", ASYNCHRONOUS),
        ("--appendonly no", (False, "no", "everysec")),
        ("--redis-version 7.2", ASYNCHRONOUS),
        ("--valkey-version 8.1", ASYNCHRONOUS),
        ("--target elasticache", ASYNCHRONOUS),
        ("--enable-rehearse-command yes", ASYNCHRONOUS),
        ("--redis-version 7.2 --sync-eligible yes", SYNCHRONOUS),
        ("--sync-eligible yes --appendfsync no --appendonly no", SYNCHRONOUS),
    ],
)
def test_new_directory_gets_a_mode_that_a_start_without_options_keeps(tmp_path, line, expected):
    for each in (line, "", line):
        settings, notices = prepare(tmp_path, each)
        assert settings == expected and "becomes synchronous" not in notices


@pytest.mark.parametrize(
    ("text", "expected"),
    [("maxclients 7", SYNCHRONOUS), ("sync-eligible no", ASYNCHRONOUS), ("appendfsync everysec", ASYNCHRONOUS)],
)
def test_included_file_counts_like_an_option(tmp_path, text, expected):
    (included := tmp_path / "redis.conf").write_text(text)
    assert prepare(tmp_path / "data", f"--include {included}")[0] == expected


def test_temporary_cluster_stays_like_redis():
    assert prepare(None)[0] == (False, "no", "everysec")
    assert prepare(None, "--sync-eligible yes")[0] == (True, "no", "everysec")


def test_only_the_option_for_the_mode_ends_synchronous_mode(tmp_path):
    prepare(tmp_path)
    settings, notices = prepare(tmp_path, "--appendfsync no --redis-version 7.2")
    assert settings == SYNCHRONOUS and "appendfsync no does not apply" in notices and "--async" in notices
    assert prepare(tmp_path, "--appendfsync no --sync-eligible no")[0] == (False, "yes", "no")


def test_existing_directory_gets_the_storage_together_with_the_mode(tmp_path):
    prepare(tmp_path, "--sync-eligible no")
    assert prepare(tmp_path, "--sync-eligible yes")[0] == SYNCHRONOUS


def test_directory_without_a_choice_becomes_synchronous_once_it_has_no_external_member(tmp_path):
    prepare(tmp_path, nodes=2)
    members = json.loads((tmp_path / "cluster.json").read_text())["members"]
    shutil.rmtree(tmp_path / str(members[1]["port"]))
    edit_manifest(tmp_path, options=[], members=members[:1], nodes=1)
    assert prepare(tmp_path)[0] == ASYNCHRONOUS
    edit_manifest(tmp_path, members=members)
    settings, notices = prepare(tmp_path)
    assert settings == SYNCHRONOUS and "becomes synchronous" in notices


@pytest.mark.parametrize(
    ("policy", "is_active", "text"),
    [
        ("always", True, "Synchronous: no acknowledged write is lost"),
        ("always", False, "Asynchronous: a failover can lose"),
        ("everysec", False, "Asynchronous: a failover or a power loss can lose"),
    ],
)
def test_promise_follows_the_mode_and_the_storage(policy, is_active, text):
    assert text in describe_promise(read_config(["--appendonly", "yes", "--appendfsync", policy]), is_active=is_active)
