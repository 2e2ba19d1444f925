"""Configuration files load in the encodings and with the line endings that common editors use."""

from __future__ import annotations

import io

import pytest

from hashslot.node.settings.config import Config
from hashslot.node.settings.config_file import load_command_line
from hashslot.node.text.encodings import normalize_text

TEXT = "# größe\nport 7001\nrequirepass grüße\n"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_config_loads_in_every_encoding_and_line_ending(encoding: str, end: str) -> None:
    config = Config()
    load_command_line(["-"], config, stdin=io.BytesIO(TEXT.replace("\n", end).encode(encoding)))
    assert (config.port, config.requirepass) == (7001, "grüße")


def test_other_bytes_are_left_unchanged() -> None:
    for data in (b"", b"a", b"\0\0", b"requirepass gr\xfc\xdfe\n", b"a\0b\0c\n", b"x\r\ny\n"):
        assert normalize_text(data) == data
