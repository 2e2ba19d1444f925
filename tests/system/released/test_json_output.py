"""The JSON output of each command still has the fields of the last release, which `json_fields.json` lists."""

import json

import pytest

from tests.support.processes.ports import find_free_port_range
from tests.system.released.json_fields import RELEASED_FIELDS, collect_fields

pytestmark = pytest.mark.real


def test_json_fields_still_exist(tmp_path):
    current = collect_fields(tmp_path, find_free_port_range(4))
    released = json.loads(RELEASED_FIELDS.read_text(encoding="utf-8"))
    assert [(name, field) for name, fields in released.items() for field in fields if field not in current[name]] == []
