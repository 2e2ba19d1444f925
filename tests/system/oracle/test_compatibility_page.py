"""Check that docs/internals/compatibility.md reflects the current replies of the real servers and of our node."""

from tests.system.oracle import compatibility_page


def test_the_page_is_up_to_date() -> None:
    _, generated, _ = compatibility_page.split_page()
    assert generated == compatibility_page.build_section(), f"run `{compatibility_page.COMMAND}`"
