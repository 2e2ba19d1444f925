"""Compiles the native engine (node/engine/native): as a command for developers, and as the build hook of hatchling.

    python deploy/build_native.py                          compile in place, only what changed
    python deploy/build_native.py --sanitize tests/engine  run tests on an engine that checks its own memory accesses

An installation gets a compiled engine where there is a C compiler, and is plain Python with a file that says why where
there is none. `HASHSLOT_NATIVE=0` asks for plain Python, `HASHSLOT_NATIVE=1` makes a failure an error.
"""

from __future__ import annotations

import argparse
import hashlib
import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

try:
    from hatchling.builders.hooks.plugin.interface import BuildHookInterface
except ImportError:  # run by hand
    BuildHookInterface = object

ROOT = Path(__file__).resolve().parent.parent
SOURCES = ROOT / "node" / "engine" / "native"
OBJECTS = ROOT / "build" / "native"
"""What is compiled in place leaves its parts here, so that the next time only what changed is compiled."""
WHEEL_DIRECTORY = "hashslot/node/engine/native"
MODULE = f"core{sysconfig.get_config_var('EXT_SUFFIX')}"
NOT_BUILT = "not_built.txt"
"""In the place of the module where there is none: the reason, which node/engine/choice.py tells."""
CYTHON = "cython>=3.1"

FLAGS = ("-O2", "-DNDEBUG", "-fPIC", "-fvisibility=hidden", "-fno-strict-aliasing", "-fwrapv")
WARNINGS = ("-Wall", "-Wextra", "-Wno-unused-parameter")
LINK = ("-bundle", "-undefined", "dynamic_lookup") if sys.platform == "darwin" else ("-shared",)
SANITIZE = ("-O1", "-g", "-UNDEBUG", "-fno-omit-frame-pointer", "-fsanitize=address,undefined", "-fno-sanitize-recover")


class NativeBuildError(Exception):
    """There is no native engine; the text is the reason, as a node tells it later."""


def find_compiler() -> list[str]:
    """The command of the C compiler: the environment's CC, Python's own, or a usual one. NotBuilt when there is none."""
    if sys.implementation.name != "cpython" or sys.platform == "win32":
        raise NativeBuildError("it is for CPython on Linux and macOS")
    for command in (os.environ.get("CC"), sysconfig.get_config_var("CC"), "cc", "gcc", "clang"):
        words = shlex.split(command or "")
        if words and shutil.which(words[0]):
            break
    else:
        raise NativeBuildError("no C compiler was found when it was installed")
    if not Path(sysconfig.get_path("include"), "Python.h").exists():
        raise NativeBuildError("Python's headers were missing when it was installed (Debian has them in python3-dev)")
    return words


def build(made: Path, objects: Path, extra: Sequence[str] = ()) -> int:
    """Compile the engine into the file `made`; returns how many files had to be compiled. NotBuilt with the reason.

    objects: the folder for its parts. extra: more options for the compiler.
    """
    command = [*find_compiler(), *FLAGS, *extra, "-I", sysconfig.get_path("include"), "-I", str(SOURCES)]
    own = objects / hashlib.sha256("\0".join([MODULE, *command]).encode()).hexdigest()[:16]
    own.mkdir(parents=True, exist_ok=True)
    headers = list(SOURCES.rglob("*.h"))

    def compiled(source: Path, warnings: Sequence[str] = WARNINGS) -> tuple[Path, bool]:
        result = own / f"{source.parent.name}-{source.stem}.o"
        changed = needs_rebuild(result, [source, *headers])
        if changed:
            _run([*command, *warnings, "-c", str(source), "-o", str(result)])
        return result, changed

    def core() -> tuple[Path, bool]:
        return compiled(cythonize(objects), ["-w"])  # What Cython writes is not for reading.

    with ThreadPoolExecutor(os.cpu_count()) as pool:
        parts = [pool.submit(core)]  # The longest first.
        parts += [pool.submit(compiled, one) for one in sorted(SOURCES.glob("*/*.c"))]
        results = [part.result() for part in parts]
    names = [str(path) for path, _ in results]
    linked = own / MODULE
    if needs_rebuild(linked, [path for path, _ in results]):
        _run([*find_compiler(), *extra, *LINK, *names, "-o", str(linked)])
    # Processes may run on the file that was there: it is replaced, not written to.
    shutil.copy(linked, made.with_suffix(".new"))
    made.with_suffix(".new").replace(made)
    return sum(changed for _, changed in results)


def cythonize(objects: Path) -> Path:
    """The C that Cython makes of core.pyx. An sdist brings it along, so that installing from one needs no Cython."""
    if (brought := SOURCES / "core.c").exists():
        return brought
    objects.mkdir(parents=True, exist_ok=True)
    result = objects / "core.c"
    if needs_rebuild(result, [one for one in SOURCES.rglob("*") if one.suffix in (".pyx", ".pxi", ".pxd")]):
        source = SOURCES.relative_to(ROOT) / "core.pyx"
        options = ["-3", "--module-name", "hashslot.node.engine.native.core", "-I", str(source.parent / "bridge")]
        _run([sys.executable, "-m", "cython", *options, "-o", str(result), str(source)])
    return result


def needs_rebuild(result: Path, sources: Iterable[Path]) -> bool:
    """Whether `result` has to be made (again) from `sources`."""
    return not result.exists() or any(one.stat().st_mtime_ns > result.stat().st_mtime_ns for one in sources)


def is_outdated() -> bool:
    """Whether the checkout has a compiled engine that does not know the latest changes to its sources."""
    written = [one for one in SOURCES.rglob("*") if one.suffix in (".c", ".h", ".pyx", ".pxi", ".pxd")]
    return (SOURCES / MODULE).exists() and needs_rebuild(SOURCES / MODULE, written)


def _run(command: Sequence[str]) -> None:
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    print(done.stdout + done.stderr, end="", file=sys.stderr)
    if done.returncode:
        lines = (done.stdout + done.stderr).strip().splitlines() or [f"exit status {done.returncode}"]
        error = next((line for line in lines if "error" in line.lower()), lines[-1])
        raise NativeBuildError(f"compiling it failed when it was installed: {error.strip()[:300]}")


# As a build hook ------------------------------------------------------------------------------------------------------


class NativeBuildHook(BuildHookInterface):  # type: ignore[misc]
    """Adds the engine to wheels, compiles it in place for editable installs, and translates it for an sdist."""

    def dependencies(self) -> list[str]:
        """Cython, where there is something to translate and somebody to compile it."""
        if (SOURCES / "core.c").exists():
            return []
        if self.target_name == "wheel":
            try:
                _check_not_disabled()
                find_compiler()
            except NativeBuildError:
                return []
        return [CYTHON]

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Before the archive is written. version: "standard" or "editable"."""
        self._temp_dir = TemporaryDirectory(prefix="hashslot-native-")
        folder = Path(self._temp_dir.name)
        if self.target_name == "sdist":
            translated = cythonize(folder)
            build_data["force_include"][str(translated)] = "node/engine/native/core.c"
        elif version == "editable":
            _build_or_record_reason(SOURCES, OBJECTS)
        else:
            made = _build_or_record_reason(folder, folder / "objects")
            build_data["force_include"][str(made)] = f"{WHEEL_DIRECTORY}/{made.name}"
            build_data["pure_python"] = made.name == NOT_BUILT
            build_data["infer_tag"] = made.name != NOT_BUILT

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """After the archive is written."""
        self._temp_dir.cleanup()


def _check_not_disabled() -> None:
    if os.environ.get("HASHSLOT_NATIVE") == "0":
        raise NativeBuildError("HASHSLOT_NATIVE=0 was set when it was installed")


def _build_or_record_reason(folder: Path, objects: Path) -> Path:
    """The compiled module in `folder`, or the file that says why there is none."""
    made, told = folder / MODULE, folder / NOT_BUILT
    try:
        _check_not_disabled()
        build(made, objects)
        told.unlink(missing_ok=True)
        return made
    except NativeBuildError as reason:
        if os.environ.get("HASHSLOT_NATIVE") == "1":
            raise
        made.unlink(missing_ok=True)
        told.write_text(f"{reason}\n", encoding="utf-8")
        return told


# As a command ---------------------------------------------------------------------------------------------------------


def main() -> int:
    """Compile in place, or run tests on a sanitized engine. Returns the exit status."""
    parser = argparse.ArgumentParser(description="Compiles the native engine in place.")
    parser.add_argument(
        "--sanitize",
        nargs=argparse.REMAINDER,
        metavar="PYTEST-ARGUMENT",
        help="run these tests with AddressSanitizer and UndefinedBehaviorSanitizer, then put the usual engine back",
    )
    asked = parser.parse_args()
    started = time.monotonic()
    made = SOURCES / MODULE
    try:
        if asked.sanitize is not None:
            build(made, OBJECTS, SANITIZE)
            try:
                # The report of an error is written past Python, so pytest may take only what Python prints.
                return _run_sanitized([sys.executable, "-m", "pytest", "--capture=sys", *asked.sanitize])
            finally:
                build(made, OBJECTS)
        count = build(made, OBJECTS)
    except NativeBuildError as reason:
        print(f"There is no native engine: {reason}", file=sys.stderr)
        return 1
    (SOURCES / NOT_BUILT).unlink(missing_ok=True)
    print(f"{made.relative_to(ROOT)}: {count} files compiled in {time.monotonic() - started:.1f} s")
    return 0


def _run_sanitized(command: Sequence[str]) -> int:
    """Run it with the sanitizer's library loaded before Python, which is not sanitized, and all memory from malloc."""
    asked = [*find_compiler(), "-print-file-name=libasan.so"]
    library = subprocess.run(asked, capture_output=True, text=True, check=True).stdout.strip()
    settings = {
        "HASHSLOT_NATIVE": "1",
        "LD_PRELOAD": library,
        "PYTHONMALLOC": "malloc",
        # Python does not free everything when it ends: tests/engine/player.py has leaks looked for while it runs.
        "ASAN_OPTIONS": "detect_leaks=1:leak_check_at_exit=0:abort_on_error=1",
        "UBSAN_OPTIONS": "print_stacktrace=1:abort_on_error=1",
    }
    return subprocess.run(command, cwd=ROOT, env={**os.environ, **settings}, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
