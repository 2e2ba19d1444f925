"""The spellings of addresses, durations and settings."""

import click
import pytest

from hashslot.formats.addresses import ServerAddress
from hashslot.formats.option_types import ADDRESS, SETTING, Duration


@pytest.mark.parametrize(
    ("texts", "address"),
    [
        ("7000 :7000 127.0.0.1:7000 redis://127.0.0.1:7000/0", ServerAddress("127.0.0.1", 7000)),
        ("::1:7000 [::1]:7000 redis://[::1]:7000", ServerAddress("::1", 7000)),
        ("rediss://ann:p%40ss@db REDISS://ann:p@ss@db:6379", ServerAddress("db", 6379, "ann", "p@ss", True)),
    ],
)
def test_spellings_of_an_address_are_equal(texts, address):
    assert set(map(ADDRESS, texts.split())) == {address}


@pytest.mark.parametrize(
    "text",
    ["db", "db:0", "db:65536", "u:secret@db:1", "http://:secret@db", "redis://u:secret/x@db", "redis://u:1/secret@db"],
)
def test_invalid_address_is_refused_without_showing_its_password(text):
    with pytest.raises(click.BadParameter) as error:
        ADDRESS(text)
    assert "secret" not in str(error.value)


def test_duration_without_a_unit_is_in_the_unit_of_its_option():
    assert set(map(Duration(), ["90", "90.", "90s", "90000ms", "1.5min", "1.5m", "0.025 H"])) == {90}
    assert set(map(Duration(unit="ms"), ["5000", "5s"])) == {5000}


@pytest.mark.parametrize("text", ["", "s", "nan", "-1", "-1s", "200000%", "soon", "e5s", "500ms", "2h"])
def test_invalid_duration_is_refused(text):
    with pytest.raises(click.BadParameter, match=r"not a duration|too short|too long"):
        Duration(1, 3600)(text)


def test_spellings_of_a_setting_are_equal():
    assert set(map(SETTING, ["a-b=1 c=2", "a-b 1 c=2", "A_B = '1 c=2'"])) == {("a-b", "1 c=2")}
    assert SETTING("save=") == ("save", "")
