"""The JSON output of each command still has its released fields. Each `json_fields.json` is what its version gave."""

import json

import pytest

from tests.support.processes.ports import find_free_port_range
from tests.system.released.json_fields import collect_fields
from tests.system.released.versions import get_directory, list_versions_since

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def current(tmp_path_factory):
    return collect_fields(tmp_path_factory.mktemp("json"), find_free_port_range(4))


@pytest.mark.parametrize("version", list_versions_since("0.3.0"))
def test_json_fields_still_exist(current, version):
    released = json.loads((get_directory(version) / "json_fields.json").read_text(encoding="utf-8"))
    assert [(name, field) for name, fields in released.items() for field in fields if field not in current[name]] == []
