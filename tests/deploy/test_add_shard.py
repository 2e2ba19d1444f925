"""What deploy/add_shard does to docker-compose.yml."""

import re
import shutil
import subprocess

from tests.support.tools import ROOT


def edit(directory, *nodes):
    command = [ROOT / "deploy" / "add_shard", "--edit-only", *nodes]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)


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
