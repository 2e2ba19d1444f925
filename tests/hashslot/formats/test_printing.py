"""Addresses, counts, sizes and tables are spelled in one way."""

import click
import pytest

from hashslot.formats.host_port import HostPort, split_host_port
from hashslot.formats.quantities import format_bytes, format_count
from hashslot.formats.tables import format_table


@pytest.mark.parametrize("address", [HostPort("a.test", 1), HostPort("::1", 7000), HostPort("", 0)])
def test_printed_address_is_split_into_its_parts(address):
    assert split_host_port(str(address)) == address


@pytest.mark.parametrize("text", ["7000", "a:", "a:-1", "a:65536", "a:٧"])  # noqa: RUF001
def test_text_without_a_valid_port_is_refused(text):
    with pytest.raises(ValueError, match=r"HOST:PORT|valid port"):
        split_host_port(text)


def test_counts_and_sizes_have_their_units():
    assert [format_count(count, "key") for count in (0, 1, 2000)] == ["0 keys", "1 key", "2,000 keys"]
    assert [format_bytes(size) for size in (999, 999.6, 1_250_000)] == ["999 B", "1 kB", "1.25 MB"]


def test_columns_are_aligned_despite_colours_and_wide_characters():
    table = format_table(["name", "n"], [[click.style("a", fg="red"), "100"], ["鍵鍵鍵", "1"]], right=["n"])
    assert click.unstyle(table).splitlines() == ["name   |   n", "-------+----", "a      | 100", "鍵鍵鍵 |   1"]


def test_headings_of_a_wide_table_are_wrapped():
    assert format_table(["a", "two words"], [["x" * 120, "1"]]).splitlines()[1] == f"{'':120} | words"
