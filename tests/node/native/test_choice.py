"""Which engine is selected, and the reason that is reported when it is not the native one."""

import sys
import zlib
from pathlib import Path

import pytest

from hashslot.node.native import choice
from tests.support.harness import Harness

MISSING = "hashslot.node.native.there_is_no_such_engine"


def test_engine_constants_are_consistent() -> None:
    assert choice.NATIVE == (choice.ENGINE == "native") == (not choice.FALLBACK_REASON)


def test_info_reports_the_engine_and_the_reason() -> None:
    lines = Harness().run("INFO", "server").text.decode().splitlines()
    assert f"engine:{'native' if choice.NATIVE else 'python'}" in lines
    assert (f"engine_reason:{choice.FALLBACK_REASON}" in lines) is not choice.NATIVE


def test_hashslot_native_0_selects_the_python_engine() -> None:
    assert choice.find_fallback_reason({"HASHSLOT_NATIVE": "0"}) == "HASHSLOT_NATIVE=0 is set"


@pytest.mark.parametrize("asked", ["", "1"])
def test_native_engine_is_used_when_available(asked: str, tmp_path: Path) -> None:
    assert choice.find_fallback_reason({"HASHSLOT_NATIVE": asked}, tmp_path, "json") == ""


def test_reason_recorded_at_install_time_is_reported(tmp_path: Path) -> None:
    (tmp_path / choice.NOT_BUILT).write_text("no C compiler was found when it was installed\n")
    assert choice.find_fallback_reason({}, tmp_path, MISSING) == "no C compiler was found when it was installed"


def test_free_threaded_python_is_reported_instead_of_the_recorded_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / choice.NOT_BUILT).write_text("the pure Python wheel was installed\n")
    monkeypatch.setattr(sys, "abiflags", "t")
    assert choice.find_fallback_reason({}, tmp_path, MISSING) == "it does not support free-threaded Python"


def test_engine_built_for_another_python_is_reported(tmp_path: Path) -> None:
    (tmp_path / "core.cpython-399-x86_64-linux-gnu.so").touch()
    reason = choice.find_fallback_reason({}, tmp_path, MISSING)
    assert reason.startswith(f"it was built for another Python than {sys.implementation.cache_tag}: core.cpython-399")


def test_unbuilt_checkout_points_to_the_build_instructions(tmp_path: Path) -> None:
    assert "CONTRIBUTING.md" in choice.find_fallback_reason({}, tmp_path, MISSING)


def test_engine_that_fails_to_load_is_reported_with_the_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "damaged_engine.py").write_text("raise ImportError('undefined symbol: table_find')")
    monkeypatch.syspath_prepend(tmp_path)
    assert choice.find_fallback_reason({}, tmp_path, "damaged_engine") == "it cannot be loaded: undefined symbol: table_find"


def test_hashslot_native_1_fails_without_the_native_engine(tmp_path: Path) -> None:
    with pytest.raises(ImportError, match=r"HASHSLOT_NATIVE=1 is set, .* not been built.* Install again") as raised:
        choice.find_fallback_reason({"HASHSLOT_NATIVE": "1"}, tmp_path, MISSING)
    assert raised.value.name == MISSING


def test_edited_source_is_reported_with_the_command_that_rebuilds_the_engine(tmp_path: Path) -> None:
    (tmp_path / "handler.py").write_bytes(b"old")
    sources = ["not_in_the_wheel.c=1", f"handler.py={zlib.crc32(b'old')}"]
    choice.require_current_build(sources, tmp_path)
    (tmp_path / "handler.py").write_bytes(b"new")
    with pytest.raises(ImportError, match=r"handler\.py has changed .* Rebuild it with: python deploy/build_native"):
        choice.require_current_build(sources, tmp_path)


@pytest.mark.skipif(not choice.NATIVE, reason="needs the native engine")
def test_engine_lists_its_handlers_and_its_c_files_among_its_sources() -> None:
    names = {source.partition("=")[0] for source in choice.prefer_native("SOURCES", [])}
    assert {"node/commands/strings/commands.py", "cluster/synchronous/commits.py", "node/native/net/execute.c"} <= names
