"""Run the client with a command line. Performs I/O: the standard streams, files and the environment."""

import os
import sys
from collections.abc import Sequence
from contextlib import closing

from hashslot.cli.console.arguments import (
    ConsoleError,
    ConsoleOptions,
    encode_arguments,
    format_options_help,
    parse_arguments,
)
from hashslot.cli.console.connection import Endpoint
from hashslot.cli.console.lines import print_help, run_input_lines
from hashslot.cli.console.runner import run_command
from hashslot.cli.console.session import ConsoleSession
from hashslot.cli.console.streams import print_line, print_note, warn_once
from hashslot.client.defaults import AUTH_VARIABLES
from hashslot.node.base.standard_streams import StandardInputError, get_standard_input, is_terminal
from hashslot.node.text.quoting import split_arguments

HELP = """\
Usage: hashslot cli [OPTIONS] [ADDRESS] [COMMAND [ARGUMENT]...]

  Send commands to a cluster or server, like redis-cli.

  Without a COMMAND, it reads commands from standard input, or shows a prompt in a terminal.
  Without an ADDRESS (PORT, HOST:PORT or a URL), it uses the cluster or server that `hashslot status`
  lists, or else port 7000. It follows redirects, and MONITOR and --scan cover all nodes of a cluster.

    hashslot cli SET greeting hello
    hashslot cli -p 7001 INFO replication
    hashslot cli redis://db.example:6379 MONITOR > shop.log

  Exit status: 1 if an option is invalid or the connection, login, input or output fails, and with -e
  also for an error reply; 130 if interrupted; otherwise 0."""
_REDIS_CLI_HELP = """\
Usage: redis-cli [OPTIONS] [COMMAND [ARGUMENT]...]

  hashslot's replacement for redis-cli. It connects to 127.0.0.1:6379 by default."""
_PASSWORD_WARNING = "Warning: Using a password with '-a' or '-u' option on the command line interface may not be safe."
_OUT_OF_MEMORY = (
    "The client is out of memory, and its last command may have run. Raise its memory limit, or transfer the value in parts."
)
_INTERRUPTED_STATUS = 130
_BROKEN_PIPE_STATUS = 141


def run_console(arguments: Sequence[str], *, is_redis_cli: bool = False, is_valkey_cli: bool = False) -> int:
    """Run `hashslot cli`, or `redis-cli`, with the command-line `arguments`, and return the exit status."""
    try:
        options = parse_arguments(arguments, is_redis_cli)
        options.is_valkey_cli = is_valkey_cli
        return _run(options)
    except KeyboardInterrupt:
        return _INTERRUPTED_STATUS
    except BrokenPipeError:  # The reader, such as `head`, has all that it wants.
        return _BROKEN_PIPE_STATUS
    except ConsoleError as error:
        problem = str(error)
    except MemoryError:
        problem = _OUT_OF_MEMORY
    except StandardInputError as error:
        problem = f"Cannot read the input: {error.strerror}"
    except OSError as error:  # Connections and input files report their own failures.
        problem = f"Cannot write the output: {error.strerror}"
    print_note(problem)
    return 1


def format_help(is_redis_cli: bool = False) -> str:
    """Return the output of --help."""
    return f"{_REDIS_CLI_HELP if is_redis_cli else HELP}\n{format_options_help()}"


def _run(options: ConsoleOptions) -> int:
    """Run the command-line client in the mode that `options` select, such as one command, --scan or the prompt.

    Returns the exit status. Raises: ConsoleError on failure.
    """
    if not sys.stdout:
        raise ConsoleError(f"Standard output is closed, so nothing was sent. Redirect it to {os.devnull} instead.")
    if options.help or options.version:
        from hashslot.node.base.version import HASHSLOT_VERSION, REDIS_VERSION

        version = f"redis-cli {REDIS_VERSION}" if options.is_redis_cli else f"hashslot cli {HASHSLOT_VERSION}"
        print_line(format_help(options.is_redis_cli) if options.help else version)
        return 0
    for warning in options.warnings:
        warn_once(warning)
    _complete_options(options)
    if options.cluster:
        from hashslot.cli.console.cluster_manager import run_cluster_command

        return run_cluster_command(options)
    with closing(ConsoleSession(options, _choose_endpoints(options))) as session:
        return _run_session(session, options)


def _run_session(session: ConsoleSession, options: ConsoleOptions) -> int:
    """Run the mode that `options` select on one `session`, and return the exit status. Modes are imported on use."""
    if options.scan or options.pipe or options.rdb:
        from hashslot.cli.console import bulk

        if options.scan:
            return bulk.scan_keys(session)
        return bulk.pipe_input(session) if options.pipe else bulk.save_rdb(session)
    if options.bigkeys:
        from hashslot.cli.console.big_keys import report_big_keys

        return report_big_keys(session)
    if options.latency or options.latency_history:
        from hashslot.cli.console.latency import report_latency

        return report_latency(session)
    return _run_commands(session, options)


def _run_commands(session: ConsoleSession, options: ConsoleOptions) -> int:
    """Run the command in `options`, or else those from the prompt or standard input. Return the exit status."""
    if options.command and options.command[0].lower() == "help" and not options.script:
        print_help(session, encode_arguments(options.command[1:]))
    elif options.command or options.script:
        run_command(session, _build_command(options), options.repeat)
    elif is_terminal(sys.stdin) and (options.is_at_terminal or is_terminal(sys.stderr)):
        from hashslot.cli.console.prompt import run_prompt

        run_prompt(session)
    else:
        return run_input_lines(session)
    return 0


def _complete_options(options: ConsoleOptions) -> None:
    """Fill in the password and output format of `options` from the environment and the terminal."""
    if options.askpass:
        from getpass import getpass

        options.password = getpass("Please input password: ") if is_terminal(sys.stdin) else _read_password_line()
    elif options.password is None:
        variables = ["REDISCLI_AUTH"] if options.is_redis_cli else AUTH_VARIABLES
        options.password = next(filter(None, map(os.environ.get, variables)), None)
    elif options.is_redis_cli and not options.no_auth_warning:  # `hashslot` hides it from the process list.
        print_note(_PASSWORD_WARNING)
    options.is_at_terminal = sys.stdout.isatty()
    options.output = options.output or ("terminal" if options.is_at_terminal else "raw")
    if options.shows_pushes is None:
        options.shows_pushes = options.is_at_terminal


def _read_password_line() -> str:
    """Return the first line of standard input."""
    return os.fsdecode(get_standard_input().readline().rstrip(b"\r\n"))


def _choose_endpoints(options: ConsoleOptions) -> list[Endpoint]:
    """Return where to connect, in order of preference. Raises: ConsoleError if the choice is ambiguous."""
    if options.socket_path:
        return [(options.socket_path, 0)]
    if not options.directory and (options.is_redis_cli or (options.host and not options.tls)):
        return [(options.host or "127.0.0.1", options.port or 6379)]
    from hashslot.cli.console.discovery import find_local_endpoints

    return find_local_endpoints(options)


def _build_command(options: ConsoleOptions) -> list[bytes]:
    """Build the Redis command to send from the command-line arguments, standard input (-x, -X) and any --eval script.

    Raises: ConsoleError if the command is invalid.
    """
    command = encode_arguments(options.command)
    if options.quoted_input:
        unquoted = [split_arguments(argument) or [] for argument in command]
        if any(len(parts) != 1 for parts in unquoted):
            raise ConsoleError("Invalid quoted string")
        command = [parts[0] for parts in unquoted]
    keys = command.index(b",") if b"," in command else len(command)
    if options.reads_last_argument:
        command.append(get_standard_input().read())
    elif options.stdin_tag:
        if (tag := os.fsencode(options.stdin_tag)) not in command:
            raise ConsoleError("Using -X option but stdin tag not match.")
        command[command.index(tag)] = get_standard_input().read()
    if not options.script:
        return command
    try:
        with open(options.script, "rb") as file:
            script = file.read()
    except OSError as error:
        raise ConsoleError(f"Can't open file '{options.script}': {error.strerror}") from None
    return [b"EVAL", script, b"%d" % keys, *command[:keys], *command[keys + (command[keys : keys + 1] == [b","]) :]]
