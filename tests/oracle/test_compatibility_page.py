"""docs/compatibility.md says what real servers and our node answer today."""

from __future__ import annotations

from tests.oracle import compatibility_page


def test_the_page_is_up_to_date() -> None:
    _, made, _ = compatibility_page.split_page()
    assert made == compatibility_page.build_section(), f"run `{compatibility_page.COMMAND}`"
