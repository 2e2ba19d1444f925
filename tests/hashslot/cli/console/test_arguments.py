"""The console's options that take a duration."""

import pytest

from hashslot.cli.console.arguments import ConsoleError, parse_arguments

FIX = ["--cluster", "fix", "127.0.0.1:1", "--cluster-timeout"]


@pytest.mark.parametrize("is_redis_cli", [False, True])
@pytest.mark.parametrize(("text", "expected_ms"), [("1500", 1500), ("500ms", 500), ("2min", 120_000)])
def test_cluster_timeout_is_in_milliseconds_unless_it_has_a_unit(text, expected_ms, is_redis_cli):
    assert parse_arguments([*FIX, text], is_redis_cli).cluster_timeout_ms == expected_ms


def test_only_redis_cli_ignores_other_text_after_the_number():
    assert parse_arguments([*FIX, "15x"], True).cluster_timeout_ms == 15
    with pytest.raises(ConsoleError, match="15x"):
        parse_arguments([*FIX, "15x"], False)
