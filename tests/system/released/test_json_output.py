"""The JSON output of each command still has its released fields. Each `json_fields.json` is what its commit gave."""

import json
from pathlib import Path

import pytest

from tests.support.processes.ports import find_free_port_range
from tests.system.released.json_fields import collect_fields


@pytest.fixture(scope="module")
def current(tmp_path_factory):
    return collect_fields(tmp_path_factory.mktemp("json"), find_free_port_range(4))


@pytest.mark.parametrize("commit", ["a8091a72", "12f997a7"])
def test_json_fields_still_exist(current, commit):
    released = json.loads((Path(__file__).with_name(f"of_{commit}") / "json_fields.json").read_text(encoding="utf-8"))
    assert [(name, field) for name, fields in released.items() for field in fields if field not in current[name]] == []
