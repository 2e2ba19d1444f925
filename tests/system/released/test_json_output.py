"""The JSON output of each command still has its released fields. `json_fields.json` is what commit a8091a72 gave."""

import json
from pathlib import Path

from tests.support.processes.ports import find_free_port_range
from tests.system.released.json_fields import collect_fields


def test_json_fields_still_exist(tmp_path):
    released = json.loads((Path(__file__).with_name("of_a8091a72") / "json_fields.json").read_text(encoding="utf-8"))
    current = collect_fields(tmp_path, find_free_port_range(4))
    assert [(name, field) for name, fields in released.items() for field in fields if field not in current[name]] == []
