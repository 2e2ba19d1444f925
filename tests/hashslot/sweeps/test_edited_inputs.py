"""The simulator's input files give the same result however an editor has saved them, or an error with the cause."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from hashslot.simulation.slot_sources import read_slot_loads
from hashslot.simulation.values import ScenarioError
from hashslot.sweeps.cli import simulate
from hashslot.sweeps.scenario import load_scenario

TOML = 'question = "Größe?"\nnodes = 9\n\n[[faults]]\nat = "2s"\nkill = "p1"\n'
LOADS = '{"slots": {"a": [[0, 16383]]},\n"costs": {"cpu": {"5": 1200}}}\n'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_files_load_in_every_encoding_and_line_ending(encoding: str, end: str, tmp_path: Path) -> None:
    (tmp_path / "a.json").write_bytes(LOADS.replace("\n", end).encode(encoding))
    assert read_slot_loads(str(tmp_path / "a.json")).costs["cpu"][5] == 1200


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_scenario_in_utf_8_loads_with_every_line_ending(encoding: str, end: str, tmp_path: Path) -> None:
    (tmp_path / "a.toml").write_bytes(TOML.replace("\n", end).encode(encoding))
    scenario = load_scenario(str(tmp_path / "a.toml"))
    assert (scenario.question, scenario.defaults["nodes"]) == ("Größe?", 9)
    assert CliRunner().invoke(simulate, [str(tmp_path / "a.toml"), "--show"]).output == TOML


@pytest.mark.parametrize(("text", "encoding"), [(TOML, "utf-16"), (TOML, "cp1252"), ("nodes = 9", "utf-16-le")])
@pytest.mark.parametrize("options", [[], ["--show"]])
def test_scenario_in_another_encoding_is_refused(text: str, encoding: str, options: list[str], tmp_path: Path) -> None:
    (tmp_path / "a.toml").write_text(text, encoding)
    result = CliRunner().invoke(simulate, [str(tmp_path / "a.toml"), *options])
    assert result.exit_code == 2 and "Save it as UTF-8" in result.output


def test_no_break_space_in_a_scenario_is_named(tmp_path: Path) -> None:
    (tmp_path / "a.toml").write_text(TOML.replace("nodes = ", "nodes =\xa0"), encoding="utf-8")
    with pytest.raises(ScenarioError, match=r"line 2.*no-break space"):
        load_scenario(str(tmp_path / "a.toml"))


@pytest.mark.parametrize(("old", "new", "cause"), [("}}}", "}},}", "line 2"), ("costs", "x", "'costs' is missing")])
def test_invalid_slot_statistics_are_rejected_with_the_cause(old: str, new: str, cause: str, tmp_path: Path) -> None:
    (tmp_path / "a.json").write_text(LOADS.replace(old, new))
    with pytest.raises(ScenarioError, match=cause):
        read_slot_loads(str(tmp_path / "a.json"))


def test_question_and_file_name_are_escaped(tmp_path: Path) -> None:
    (tmp_path / "a.toml").write_text('question = "\\u001b]0;T\\u0007"\nlasts = "1s"')
    assert CliRunner().invoke(simulate, [str(tmp_path / "a.toml")]).output.startswith(r"\x1b]0;T\x07")
    keys = tmp_path / "caf\udce9\x1b.csv"
    keys.write_text("key\na\nb\n")
    result = CliRunner().invoke(simulate, ["placement", f"keys={keys}", "--jobs", "1", "-o", str(tmp_path / "b.csv")])
    assert result.exit_code == 0 and r"caf\udce9\x1b.csv" in result.output, result.output
    assert r"caf\udce9" in (tmp_path / "b.csv").read_text()
