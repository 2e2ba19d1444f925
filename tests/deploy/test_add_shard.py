"""The changes that deploy/add_shard makes to docker-compose.yml."""

import re
import shutil
import subprocess

import pytest

from tests.support.tools import ROOT


def add_shard(directory, *arguments):
    """Run the script, with a `docker` that only fails."""
    command = ["sh", "-c", 'docker() { exit 99; }; . "$0"', ROOT / "deploy" / "add_shard", *arguments]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)


def edit(directory, *nodes):
    return add_shard(directory, "--edit-only", *nodes)


def test_each_new_node_gets_what_the_last_one_has_exactly_once(tmp_path):
    path = shutil.copy(ROOT / "docker-compose.yml", tmp_path / "docker-compose.yml")
    for nodes in (["node-6"], ["node-6", "node-7"], ["node-10", "node-11"]):
        assert edit(tmp_path, *nodes).returncode == 0
    lines = [line for line in path.read_text().splitlines() if not re.search("HASHSLOT_MEMBERS|#", line)]

    def list_lines(number):
        own = re.compile(rf"node-{number}\b|{7000 + number}")
        return [own.sub("N", line) for line in lines if own.search(line)]

    assert all(list_lines(number) == list_lines(5) for number in (6, 7, 10, 11))


def test_unknown_layout_or_name_changes_nothing(tmp_path):
    text = (ROOT / "docker-compose.yml").read_text().replace("      - node-5:/nodes/node-5:ro\n", "")
    (tmp_path / "docker-compose.yml").write_text(text)
    assert "its mount" in edit(tmp_path, "node-6").stderr and "no name" in edit(tmp_path, "six").stderr
    assert [path.read_text() for path in tmp_path.iterdir()] == [text]


@pytest.mark.parametrize("numbers", [(6, 7), (8, 9)])
def test_volumes_of_a_removed_shard_are_no_services(tmp_path, numbers):
    path = shutil.copy(ROOT / "docker-compose.yml", tmp_path / "docker-compose.yml")
    edit(tmp_path, "node-6", "node-7")
    path.write_text(re.sub(r"  node-[67]:\n(    .*\n)+\n", "", path.read_text()))
    assert edit(tmp_path, *(f"node-{number}" for number in numbers)).returncode == 0
    for number in numbers:
        lines = f"\n  node-{number}:\n", f"hostname: node-{number}\n", f"- node-{number}:/nodes/"
        assert [path.read_text().count(line) for line in lines] == [2, 1, 1]


@pytest.mark.parametrize(("option", "status"), [("--edit-only", 0), ("--help", 0), ("--dry-run", 1), ("-n", 1)])
def test_trailing_option_that_forbids_a_change_is_obeyed(tmp_path, option, status):
    path = shutil.copy(ROOT / "docker-compose.yml", tmp_path / "docker-compose.yml")
    assert add_shard(tmp_path, "node-6", "node-7", option).returncode == status
    assert ("hostname: node-6" in path.read_text()) == (option == "--edit-only")
