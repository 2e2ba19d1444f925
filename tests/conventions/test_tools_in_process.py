"""A tool calls another tool's operations, which return results. It does not run `hashslot`, or read what that prints."""

import ast
from collections.abc import Iterator

import pytest

from tests.support.sources import sources_in, walk

MAY_START_PYTHON = {
    "hashslot.local.records.background": "`up --detach` runs itself in a session of its own.",
    "hashslot.local.launching.children": "A node.",
    "hashslot.local.launching.launcher": "The minimal supervisor.",
    "hashslot.local.remote_control.launcher_client": "A launcher, with typed requests.",
    "hashslot.admin.backup.replay": "A node without sockets, which replays an AOF.",
    "hashslot.experiments.throttle": "It must resume the nodes if the experiment is killed.",
    "hashslot.sweeps.sweep": "The workers of a simulation.",
}
"""The modules that start this installation in another process, and what for. None of them starts another tool."""
MAY_START_PROGRAMS = {
    "hashslot.local.supervisor": "The nodes.",
    "hashslot.local.remote_control.node_processes": "`ps`, on a system without /proc.",
    "hashslot.local.remote_control.server_programs": "`redis-server --version`.",
}
_PYTHON_STARTERS = {"build_hashslot_command", "build_node_command", "build_python_command"}
_PROGRAM_STARTERS = {"Popen", "check_output", "check_call", "create_subprocess_exec", "create_subprocess_shell", "popen"}
_QUALIFIED_STARTERS = {"subprocess.run", "subprocess.call", "subprocess.getoutput", "os.system"}
_OUTPUT_CATCHERS = {"CliRunner", "redirect_stdout", "redirect_stderr", "capture"}


def find_uses(tree: ast.Module) -> Iterator[str]:
    """Yield "python", "program" or "output" wherever `tree` starts such a process, or catches its own printed text."""
    for node in walk(tree):
        if isinstance(node, ast.Attribute) and ast.unparse(node) == "sys.executable":
            yield "python"
        elif isinstance(node, ast.Call):
            function = ast.unparse(node.func)
            name = function.rpartition(".")[2]
            if name in _PYTHON_STARTERS:
                yield "python"
            elif name in _PROGRAM_STARTERS or function in _QUALIFIED_STARTERS:
                yield "program"
            elif name in _OUTPUT_CATCHERS:
                yield "output"


def list_users(kind: str) -> set[str]:
    return {source.name for source in sources_in("hashslot") if kind in find_uses(source.tree)}


def test_only_the_listed_modules_start_this_installation():
    assert list_users("python") == MAY_START_PYTHON.keys()


def test_only_the_listed_modules_start_a_program():
    assert list_users("program") - MAY_START_PYTHON.keys() == MAY_START_PROGRAMS.keys()


def test_no_tool_catches_printed_text():
    assert list_users("output") == set()


@pytest.mark.parametrize(
    ("text", "uses"),
    [
        ("build_hashslot_command(['cluster', 'fix'])", ["python"]),
        ("command = [sys.executable, '-m', 'hashslot']", ["python"]),
        ("subprocess.run(['hashslot', 'cluster', 'fix'])", ["program"]),
        ("asyncio.create_subprocess_exec('hashslot')", ["program"]),
        ("with redirect_stdout(text): run_failover()", ["output"]),
        ("CliRunner().invoke(main)", ["output"]),
        ("format_command('hashslot', 'cluster', 'fix')", []),
        ("creator.run()", []),
    ],
)
def test_uses_are_detected(text, uses):
    assert list(find_uses(ast.parse(text))) == uses
