"""The Python engine's checksum when the crcmod package is unusable."""

import sys
from types import ModuleType

import pytest

from hashslot.node.binary import crc64 as module


@pytest.mark.parametrize("crcmod", [None, ModuleType("crcmod")], ids=["missing", "emptied by pip uninstall"])
def test_checksum_works_and_the_remedy_is_named_without_crcmod(crcmod, monkeypatch):
    monkeypatch.setitem(sys.modules, "crcmod", crcmod)
    with pytest.warns(RuntimeWarning, match="pip install --force-reinstall crcmod-plus"):
        crc64 = module._make_crcmod_function()
    assert crc64(b"123456789") == crc64(b"6789", crc64(b"12345")) == 0xE9C6D914C4B8D9CA
    data = bytes(range(256)) * 20
    assert crc64(data) == module.crc64(data)
