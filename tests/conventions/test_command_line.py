"""All commands spell addresses, durations, settings and cluster sizes alike, and the help lists each command once."""

import re
from collections.abc import Iterator

import click
from click.testing import CliRunner

from hashslot.cli.main import main
from hashslot.formats.addresses import ServerAddress
from hashslot.formats.option_types import COUNTS, SETTING, Duration
from hashslot.local.launching.cluster_options import CommandWithSettings


def walk_commands(group: click.Group, prefix: str = "") -> Iterator[tuple[str, click.Command]]:
    """Yield every subcommand of `group` with its full name."""
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        yield prefix + name, command
        if isinstance(command, click.Group):
            yield from walk_commands(command, f"{prefix}{name} ")


COMMANDS = dict(walk_commands(main))


def find_parameters(pattern: str) -> dict[str, click.Parameter]:
    """Return the parameters that take a value, and whose name, flag, placeholder or help matches `pattern`."""
    found = {
        f"{name} {each.opts[0]}": each
        for name, command in COMMANDS.items()
        for each in command.params
        for text in (each.name, *each.opts, each.metavar, each.type.name, getattr(each, "help", ""))
        if re.fullmatch(pattern, text or "") and not getattr(each, "is_flag", False)
    }
    assert found
    return found


def test_every_address_may_be_a_url() -> None:
    parameters = find_parameters(r"entry|address|node|NODE|.*(HOST:PORT|ADDRESS).*|\W?CLUSTER\S*")
    del parameters["lab --page"]  # An HTTP server listens there.
    del parameters["cluster reshard --from"]  # A list, whose items are parsed as nodes.
    for name, parameter in parameters.items():
        assert parameter.type("rediss://u:p@host:1") in (ServerAddress("host", 1, "u", "p", True), "host:1"), name


def test_every_duration_may_have_a_unit() -> None:
    parameters = find_parameters(r"(?i)\w*(_s|_ms|timeout|duration|wait|interval)|time|.*(seconds|how long).*")
    assert [name for name, parameter in parameters.items() if not isinstance(parameter.type, Duration)] == []
    assert all({"--for", "--duration"} <= set(each.opts) for each in find_parameters("--for|--duration").values())


def test_every_cluster_size_may_be_given_in_shards() -> None:
    shards = find_parameters("--shards")
    assert {name.replace("--nodes", "--shards") for name in find_parameters("--nodes")} <= shards.keys()
    assert all(each.type is COUNTS or isinstance(each.type, click.IntRange) for each in shards.values())


def test_every_command_that_starts_a_cluster_takes_settings_in_both_forms() -> None:
    settings = find_parameters("--setting")
    for name in (each.removesuffix(" --nodes") for each in find_parameters("--nodes") if each != "simulate --nodes"):
        assert settings[f"{name} --setting"].type is SETTING
        assert isinstance(COMMANDS[name], CommandWithSettings) or COMMANDS[name].context_settings["ignore_unknown_options"]


def test_help_lists_each_command_once_and_mentions_the_fixtures() -> None:
    text = CliRunner().invoke(main, ["--help"]).output
    listed = re.findall(r"^  (\w+)  ", text, re.M)
    assert sorted(listed) == sorted(name for name, command in COMMANDS.items() if " " not in name and not command.hidden)
    assert listed[0] == "up" and "redis_cluster" in text and "--hashslot-gate" in text


def test_cluster_help_lists_each_subcommand_once_under_a_task() -> None:
    text = CliRunner().invoke(main, ["cluster", "--help"]).output
    listed = re.findall(r"^  (\w[\w-]*)  ", text.partition("\nInspect:\n")[2], re.M)
    assert sorted(f"cluster {name}" for name in listed) == sorted(name for name in COMMANDS if name.startswith("cluster "))


def test_help_command_shows_the_help_of_every_command(monkeypatch) -> None:
    monkeypatch.delattr("hashslot.cli.cluster._find_address")  # Help must not depend on which clusters are running.
    for names in ([], *map(str.split, COMMANDS)):
        result = CliRunner().invoke(main, ["help", *names])
        assert (result.exit_code, result.output) == (0, CliRunner().invoke(main, [*names, "--help"]).output)
