"""cluster.json gives the same cluster however an editor has saved it, or an error with the cause."""

from pathlib import Path

import pytest

from hashslot.local.launching.cluster_dir import CorruptManifestError, read_manifest
from tests.support.tools import ROOT

RELEASED = ROOT / "tests/system/released/of_0_2_0_dev1/cluster"
TEXT = (RELEASED / "cluster.json").read_text()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_manifest_loads_with_any_encoding_and_numbers_as_text(encoding: str, tmp_path: Path) -> None:
    text = TEXT.replace('"nodes": 4', '"nodes": "4"').replace("\n", "\r\n")
    assert '"4"' in text
    (tmp_path / "cluster.json").write_bytes(text.encode(encoding))
    assert read_manifest(tmp_path) == read_manifest(RELEASED)


@pytest.mark.parametrize("new", ['"nodes": null', '"nodes": NaN', '"nodes": "n/a"', '"other": 4'])
def test_invalid_field_is_named(new: str, tmp_path: Path) -> None:
    (tmp_path / "cluster.json").write_text(TEXT.replace('"nodes": 4', new))
    with pytest.raises(CorruptManifestError, match="nodes"):
        read_manifest(tmp_path)
