"""The entry points of `hashslot`, `python -m hashslot` and `hashslot-server`."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager


def main() -> None:
    """Run the `hashslot` program."""
    with start_process():
        run_command_line()


def run_command_line() -> None:
    """Run the subcommand that the process's arguments name."""
    if sys.argv[1:2] == ["cli"]:  # A health check runs this often, and need not wait for click to be imported.
        from hashslot.cli.console.program import run_console

        sys.exit(run_console(sys.argv[2:]))
    if sys.argv[1:2] == ["node"] and not any(map(_needs_click, sys.argv[2:])):  # Nor need a node's ports.
        from hashslot.cli.server import load_config, serve

        serve(load_config(sys.argv[2:]), sys.argv[2:])
    from hashslot.cli.main import main as run

    run(windows_expand_args=False)  # click would expand `*`, `~`, `$` and `%`, also in passwords and ACL rules.


def _needs_click(argument: str) -> bool:
    """Return whether `argument` may be an option of `hashslot node` itself, and not part of the node's configuration."""
    return argument in ("--", "-h", "-v") or argument.startswith(("--help", "--version", "--setting"))


def run_server() -> None:
    """Run the `hashslot-server` program."""
    with start_process():
        from hashslot.cli.server import parse_command_line, serve

        serve(parse_command_line(sys.argv[1:]), sys.argv[1:])


@contextmanager
def start_process() -> Iterator[None]:
    """Wrap a program's main code: hide the passwords in its command line first, and handle errors during startup.

    Exits with status 130 on Ctrl-C, and with a one-line message if a required package is not installed.
    """
    try:
        from hashslot.node.base.hidden_passwords import restore_hidden_arguments
        from hashslot.node.base.subprocesses import raise_gc_thresholds, restart_if_passwords_are_visible

        raise_gc_thresholds()
        if not restore_hidden_arguments():
            restart_if_passwords_are_visible()
        yield
    except KeyboardInterrupt:  # Ctrl-C while the imports are still running.
        sys.exit(130)
    except ImportError as error:
        from hashslot.local.errors import describe_failed_start

        if problem := describe_failed_start(error):
            sys.exit(f"hashslot: {problem}")
        raise


if __name__ == "__main__":
    main()
