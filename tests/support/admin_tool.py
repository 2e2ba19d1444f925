"""Run `hashslot cluster` in the test process."""

from typing import Any

from click.testing import CliRunner, Result

from hashslot.cli.main import main


def run(*args: object, status: int = 0, **invoke_options: Any) -> Result:
    """Run `hashslot cluster` in this process, and assert that it exits with `status`."""
    result = CliRunner().invoke(main, ["cluster", *map(str, args)], prog_name="hashslot", **invoke_options)
    if result.exception is not None and not isinstance(result.exception, SystemExit):
        raise result.exception
    assert result.exit_code == status, f"{args} -> {result.exit_code}\n{result.output}"
    return result
