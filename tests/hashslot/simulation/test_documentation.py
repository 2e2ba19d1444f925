"""The examples of the pages on the simulator run, and each plot equals the output of the command next to it."""

import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

from hashslot.sweeps.cli import simulate
from hashslot.sweeps.scenario import load_scenario
from hashslot.sweeps.sweep import run_sweep
from tests.support.manual import SIMULATION_PAGES, blocks, shell_blocks
from tests.support.tools import ROOT

PAGE = "docs/simulation.md"
COMMANDS = [block.text.strip() for page in SIMULATION_PAGES for block in shell_blocks(page) if block.marker == "plot"]


@pytest.mark.parametrize("command", COMMANDS)
def test_plot_equals_the_output_of_its_command(command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)
    *arguments, target = shlex.split(command)[2:]
    generated = tmp_path / Path(target).name
    result = CliRunner().invoke(simulate, [*arguments, str(generated)])
    assert result.exit_code == 0, result.output
    stored = ROOT / "docs" / "simulation" / generated.name
    assert generated.read_bytes() == stored.read_bytes(), f"{stored} is out of date: regenerate it and review the page"


def test_every_plot_has_its_command() -> None:
    plots = {path.name for path in (ROOT / "docs" / "simulation").glob("*.svg")}
    assert plots == {Path(command.split()[-1]).name for command in COMMANDS}


@pytest.mark.parametrize("language", ["toml", "python"])
def test_example_scenarios_run(language: str, tmp_path: Path) -> None:
    path = tmp_path / f"mine.{language.removesuffix('thon')}"
    path.write_text(next(blocks(PAGE, language)))
    scenario = load_scenario(path)
    results = run_sweep(scenario, {"node_timeout": "500ms"}, range(1, 2), 1)
    assert scenario.question.endswith("?") and results[0].figures["without_owner_ms"] > 500


def test_example_program_runs(capsys: pytest.CaptureFixture[str]) -> None:
    """Uses one seed instead of ten, to save time."""
    _, program = blocks(PAGE, "python")
    exec(program.replace("seeds=10", "seeds=1"), {})
    assert "without_owner_ms" in capsys.readouterr().out
