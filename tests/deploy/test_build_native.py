"""Build results: a compiled native engine, or a pure-Python wheel that records why there is none.

Runs the build hook as pip does, but in the tests' environment, restricted to imitate a machine without git, Cython or a
compiler.
"""

import os
import pty
import re
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import zipfile
from collections.abc import Callable
from contextlib import suppress
from importlib import metadata
from pathlib import Path
from types import SimpleNamespace

import pytest

from deploy import build_native
from hashslot.node.base.version import HASHSLOT_VERSION
from hashslot.node.native import choice
from tests.support.processes.builds import hatchling
from tests.support.tools import ROOT

pytest.importorskip("hatchling", reason="pip install hatchling")

NATIVE = "hashslot/node/native/"


def version_of(wheel: Path, directory: Path) -> str:
    """Unpack `wheel` into `directory` and return the output of its `hashslot --version`."""
    zipfile.ZipFile(wheel).extractall(directory)
    environment = {**os.environ, "PYTHONPATH": str(directory), "HASHSLOT_NATIVE": ""}
    command = [sys.executable, "-m", "hashslot", "--version"]
    ran = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert ran.returncode == 0, ran.stderr
    return ran.stdout.strip()


def without_tools(directory: Path) -> dict[str, str]:
    """Return environment variables with an empty PATH, so that there is no compiler, and with Cython not importable."""
    directory.mkdir()
    for name in ("cython.py", "Cython.py"):
        (directory / name).write_text("raise ImportError('there is no Cython here')\n")
    return {"PATH": str(directory), "CC": "", "PYTHONPATH": str(directory)}


@pytest.mark.skipif(shutil.which("cc") is None, reason="apt-get install gcc libc6-dev")
def test_an_sdist_becomes_a_native_wheel_without_git_and_cython(tmp_path: Path) -> None:
    ran = hatchling(ROOT, "sdist", tmp_path)
    assert ran.returncode == 0, ran.stderr
    (archive,) = tmp_path.glob("*.tar.gz")
    with tarfile.open(archive) as packed:
        packed.extractall(tmp_path, **({"filter": "data"} if hasattr(tarfile, "data_filter") else {}))
    source = tmp_path / archive.name.removesuffix(".tar.gz")
    assert (source / "node/native/core.c").exists()

    environment = without_tools(tmp_path / "bin")
    for tool in ("cc", "as", "ld"):
        (tmp_path / "bin" / tool).symlink_to(str(shutil.which(tool)))
    ran = hatchling(source, "wheel", tmp_path, **environment, HASHSLOT_NATIVE="1", CFLAGS="-O0")
    assert ran.returncode == 0, ran.stderr
    (wheel,) = tmp_path.glob("*.whl")
    assert build_native.COMPILING_NOTICE in ran.stderr
    assert f"cp3{sys.version_info.minor}-linux" in wheel.name or sys.platform != "linux"
    names = {name for name in zipfile.ZipFile(wheel).namelist() if name.startswith(NATIVE)}
    modules = "__init__.py", "boundary.py", "choice.py", "compiled_modules.py", "shared_fields.py", "units/__init__.py"
    assert names == {NATIVE + name for name in (*modules, "core.pyi", build_native.MODULE)}
    assert version_of(wheel, tmp_path / "installed").endswith("engine=native")


@pytest.mark.parametrize(
    ("asked", "reason"),
    [
        ("", "no C compiler was found when it was installed"),
        ("0", "HASHSLOT_NATIVE=0 was set when it was installed"),
        ("portable", build_native.SKIP_REASONS["portable"]),
    ],
)
def test_pure_python_wheel_reports_why_it_has_no_native_engine(asked: str, reason: str, tmp_path: Path) -> None:
    ran = hatchling(ROOT, "wheel", tmp_path, **without_tools(tmp_path / "bin"), HASHSLOT_NATIVE=asked)
    assert ran.returncode == 0, ran.stderr
    (wheel,) = tmp_path.glob("*.whl")
    assert wheel.name == f"hashslot-{HASHSLOT_VERSION}-py3-none-any.whl"
    assert build_native.COMPILING_NOTICE not in ran.stderr
    assert version_of(wheel, tmp_path / "installed").endswith(f"engine=python ({reason})")


def test_build_fails_if_the_native_engine_is_required_but_cannot_be_built(tmp_path: Path) -> None:
    ran = hatchling(ROOT, "wheel", tmp_path, **without_tools(tmp_path / "bin"), HASHSLOT_NATIVE="1")
    assert ran.returncode != 0
    assert "no C compiler was found" in ran.stderr
    assert not list(tmp_path.glob("*.whl"))


def test_build_hook_and_node_agree_on_the_reason_file_name() -> None:
    assert build_native.NOT_BUILT == choice.NOT_BUILT


def test_flags_from_the_environment_reach_the_compiler_and_the_linker() -> None:
    environ = {"CPPFLAGS": "'-I/a b'", "CFLAGS": "-O0", "LDFLAGS": "-L/lib", "ARCHFLAGS": "-arch x86_64"}
    ours = list(build_native.FLAGS)
    for_linux = [*ours, "-fno-plt", "-I/a b", "-O0"]
    assert build_native.choose_compile_flags(environ, "linux") == for_linux
    assert build_native.choose_link_flags(environ, "linux") == [*for_linux, "-shared", "-L/lib", "-lm", "-ldl"]
    for_macos = [*ours, "-I/a b", "-O0", "-arch", "x86_64"]
    assert build_native.choose_compile_flags(environ, "darwin") == for_macos
    bundle = ["-bundle", "-undefined", "dynamic_lookup"]
    assert build_native.choose_link_flags(environ, "darwin") == [*for_macos, *bundle, "-L/lib", "-lm"]


def test_an_edit_of_a_cython_file_rebuilds_only_the_units_that_read_it() -> None:
    inputs = {source.stem: build_native.list_cython_inputs(source) for source in build_native.list_cython_modules()}

    def find_readers(name: str) -> set[str]:
        return {unit for unit, paths in inputs.items() if build_native.SOURCES / name in paths}

    for part in build_native.SOURCES.rglob("*.pxi"):
        assert len(find_readers(str(part))) == 1, part
    assert find_readers("units/service.pxd") == {"service", "dispatcher", "sockets"}
    assert find_readers("bridge/c_graph.pxd") == {"algorithms", "search"}
    assert "sockets" in find_readers("units/dispatcher.pxd")  # Through service.pxd: sockets.pyx does not name it.


@pytest.mark.skipif(shutil.which("cc") is None, reason="apt-get install gcc libc6-dev")
def test_prerequisites_are_read_as_the_compiler_writes_them(tmp_path: Path) -> None:
    directory = tmp_path / "a b#c$d:é"
    directory.mkdir()
    source, header, rule = directory / "one.c", directory / "one.h", tmp_path / "one.d"
    source.write_text('#include "one.h"\n')
    header.write_text("int one;\n")
    subprocess.run(["cc", "-MMD", "-MF", rule, "-MT", "object", "-c", source, "-o", tmp_path / "one.o"], check=True)
    assert build_native.read_prerequisites(rule.read_text()) == [source, header]
    assert not build_native.needs_rebuild(tmp_path / "one.o", [source, header])
    header.unlink()
    assert build_native.needs_rebuild(tmp_path / "one.o", [source, header])


@pytest.fixture
def small_checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], int]:
    """Return a function that builds the checkout of that name, without Cython. `first` exists, and has one C file."""
    if shutil.which("cc") is None:
        pytest.skip("apt-get install gcc libc6-dev")
    (tmp_path / "first/node/native/store").mkdir(parents=True)
    (tmp_path / "first/node/native/store/one.c").write_text("int one;\n")
    monkeypatch.setattr(build_native, "cythonize", lambda objects: [])
    monkeypatch.setattr(build_native, "precompile_python_header", lambda command, header: [])
    monkeypatch.setattr(build_native, "count_usable_cpus", lambda: 1)

    def build(name: str) -> int:
        monkeypatch.setattr(build_native, "ROOT", tmp_path / name)
        monkeypatch.setattr(build_native, "SOURCES", tmp_path / name / "node/native")
        return build_native.build(tmp_path / name / "core.so", tmp_path / name / "build")

    return build


def test_an_edit_in_a_copy_of_a_built_checkout_is_compiled(small_checkout: Callable[[str], int], tmp_path: Path) -> None:
    assert (small_checkout("first"), small_checkout("first")) == (1, 0)
    shutil.copytree(tmp_path / "first", tmp_path / "second")
    (tmp_path / "second/node/native/store/one.c").write_text("int two;\n")
    assert small_checkout("second") == 1


@pytest.mark.parametrize("event", ["edit", "kill"])
def test_a_file_is_compiled_again_if_it_was_edited_or_the_compiler_killed_meanwhile(
    event: str, small_checkout: Callable[[str], int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = build_native._run

    def disturb(command: list[str]) -> None:
        run(command)
        if "-c" in command:
            if event == "edit":
                (tmp_path / "first/node/native/store/one.c").write_text("int two;\n")
                os.utime(command[-1])
            else:
                Path(command[-1]).write_bytes(b"")
                raise KeyboardInterrupt

    with monkeypatch.context() as patch, suppress(KeyboardInterrupt):
        patch.setattr(build_native, "_run", disturb)
        small_checkout("first")
    assert small_checkout("first") == 1


def test_a_deleted_part_makes_its_unit_outdated(tmp_path: Path) -> None:
    source, result = tmp_path / "unit.pyx", tmp_path / "unit.c"
    for text, is_outdated in (("from cython cimport final\n", False), ('include "gone.pxi"\n', True)):
        source.write_text(text)
        result.touch()
        assert build_native.needs_rebuild(result, build_native.list_cython_inputs(source)) == is_outdated


def test_newer_python_is_refused_before_any_dependency_is_fetched(monkeypatch: pytest.MonkeyPatch) -> None:
    hook = SimpleNamespace(target_name="wheel")
    monkeypatch.setattr(build_native, "NEWEST_PYTHON", (3, 10))
    with pytest.raises(SystemExit, match=r"(?s)up to 3\.10.*orjson.*HASHSLOT_ANY_PYTHON=1"):
        build_native.NativeBuildHook.dependencies(hook)
    monkeypatch.setenv("HASHSLOT_ANY_PYTHON", "1")
    build_native.NativeBuildHook.dependencies(hook)


def test_newest_python_of_the_build_is_the_newest_of_the_classifiers() -> None:
    minors = re.findall(r"Python :: 3\.(\d+)", (ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    assert (3, max(map(int, minors))) == build_native.NEWEST_PYTHON
    build_native.check_python_version(build_native.NEWEST_PYTHON, {})


def test_free_threaded_python_does_not_compile_the_engine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sysconfig.get_config_vars(), "Py_GIL_DISABLED", 1)
    with pytest.raises(build_native.NativeBuildError, match="free-threaded"):
        build_native.find_compiler()


def test_notice_reaches_the_terminal_although_the_installer_captures_the_output() -> None:
    program = (
        "import os, sys; os.login_tty(int(sys.argv[1])); os.dup2(os.open(os.devnull, os.O_WRONLY), 2)\n"
        "from deploy.build_native import _notify_user; _notify_user('compiling'); print('done')"
    )
    screen, terminal = pty.openpty()
    with open(screen, "rb") as output, open(terminal, "wb"):
        subprocess.run([sys.executable, "-c", program, str(terminal)], cwd=ROOT, pass_fds=[terminal], timeout=60, check=True)
        assert [output.readline().strip() for _ in range(3)] == [b"", b"compiling", b"done"]


@pytest.mark.parametrize("written_by", ["this Cython", "another Cython", "an older script"])
def test_sdist_reuses_a_translation_only_if_the_same_tools_wrote_it(
    written_by: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pytest.importorskip("Cython", reason="pip install cython")
    version = metadata.version("cython") + ("1" if written_by == "another Cython" else "")
    translation = tmp_path / "core.c"
    translation.write_text(f"/* Generated by Cython {version} */\n")
    if written_by == "an older script":
        os.utime(translation, (0, 0))
    monkeypatch.setattr(build_native, "OBJECTS", tmp_path)
    (tmp_path / "sdist").mkdir()
    build_native.reuse_translation(build_native.SOURCES / "core.pyx", tmp_path / "sdist")
    copies = [path.stat().st_mtime_ns for path in (tmp_path / "sdist").iterdir()]
    assert copies == ([translation.stat().st_mtime_ns] if written_by == "this Cython" else [])
