"""Which engine runs, and what is said when it is not the native one."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from hashslot.node.engine import choice
from tests.commands.harness import Harness

MISSING = "hashslot.node.engine.native.there_is_no_such_engine"


def test_it_is_one_of_two() -> None:
    assert choice.NATIVE == (choice.ENGINE == "native") == (not choice.FALLBACK_REASON)


def test_info_tells_it() -> None:
    told = Harness().run("INFO", "server").text.decode().splitlines()
    assert f"engine:{'native' if choice.NATIVE else 'python'}" in told
    assert (f"engine_reason:{choice.FALLBACK_REASON}" in told) is not choice.NATIVE


def test_zero_asks_for_plain_python() -> None:
    assert choice.find_fallback_reason({"HASHSLOT_NATIVE": "0"}) == "HASHSLOT_NATIVE=0 is set"


@pytest.mark.parametrize("asked", ["", "1"])
def test_an_engine_that_is_there_runs(asked: str, tmp_path: Path) -> None:
    assert choice.find_fallback_reason({"HASHSLOT_NATIVE": asked}, tmp_path, "json") == ""


def test_an_installation_without_it_says_why(tmp_path: Path) -> None:
    (tmp_path / choice.NOT_BUILT).write_text("no C compiler was found when it was installed\n")
    assert choice.find_fallback_reason({}, tmp_path, MISSING) == "no C compiler was found when it was installed"


def test_one_for_another_python_is_named(tmp_path: Path) -> None:
    (tmp_path / "core.cpython-399-x86_64-linux-gnu.so").touch()
    reason = choice.find_fallback_reason({}, tmp_path, MISSING)
    assert reason.startswith(f"it was built for another Python than {sys.implementation.cache_tag}: core.cpython-399")


def test_a_checkout_that_was_not_built_says_where_the_command_is(tmp_path: Path) -> None:
    assert "CONTRIBUTING.md" in choice.find_fallback_reason({}, tmp_path, MISSING)


def test_one_that_can_not_be_loaded_is_told_with_the_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "damaged_engine.py").write_text("raise ImportError('undefined symbol: table_find')")
    monkeypatch.syspath_prepend(tmp_path)
    assert (
        choice.find_fallback_reason({}, tmp_path, "damaged_engine") == "it can not be loaded: undefined symbol: table_find"
    )


def test_one_asks_for_the_native_engine_or_an_error(tmp_path: Path) -> None:
    with pytest.raises(ImportError, match=r"HASHSLOT_NATIVE=1 is set, .* not been built.* Install again") as raised:
        choice.find_fallback_reason({"HASHSLOT_NATIVE": "1"}, tmp_path, MISSING)
    assert raised.value.name == MISSING
