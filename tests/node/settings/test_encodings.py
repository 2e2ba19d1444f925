"""Configuration files are UTF-8, or any other bytes that Redis would read in the same way."""

import io

import pytest

from hashslot.node.settings.config import Config
from hashslot.node.settings.config_file import ConfigFileError, load_command_line
from hashslot.node.text.encodings import normalize_text

TEXT = "# größe\nport 7001\nrequirepass grüße\n"


def load(data: bytes) -> Config:
    config = Config()
    load_command_line(["-"], config, stdin=io.BytesIO(data))
    return config


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_config_loads_with_a_byte_order_mark_and_cr_lf(encoding: str, end: str) -> None:
    config = load(TEXT.replace("\n", end).encode(encoding))
    assert (config.port, config.requirepass) == (7001, "grüße")


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-be"])
def test_config_is_refused_if_any_part_has_a_wide_encoding(encoding: str) -> None:
    for data in (TEXT.encode(encoding), "# note".encode(encoding) + b"port 7001\n", b"# note" + TEXT.encode(encoding)):
        with pytest.raises(ConfigFileError, match="Save it as UTF-8"):
            load(data)


def test_other_bytes_are_left_unchanged() -> None:
    for data in (b"", b"a", b"\0\0", b"requirepass gr\xfc\xdfe\n", b"a\0b\0c\n", b"x\r\ny\n"):
        assert normalize_text(data) == data
