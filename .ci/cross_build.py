"""Compile and link the native engine for another system, and check that every symbol that it uses exists there.

    python .ci/cross_build.py TARGET PYTHON OUTPUT

TARGET is `macos`, `musl` or `arm64`. PYTHON is the directory in which a Python for that system is installed, and OUTPUT the
module to write. `.ci/groups/builds` and `.ci/groups/arm64` install the compilers and the Pythons.

A real build leaves Python's symbols undefined, which would hide any other missing one.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from deploy.build_native import (
    FLAGS,
    OBJECTS,
    SOURCES,
    WARNINGS,
    choose_optimization,
    choose_translated_flags,
    count_usable_cpus,
    cythonize,
    write_generated_headers,
)

PYTHON_PREFIXES = ("Py", "_Py")
"""How the names of the symbols begin that the interpreter provides when it loads the module."""


@dataclass(frozen=True)
class Target:
    """A system to build for."""

    compiler: tuple[str, ...]
    is_optimized: bool = False
    """Whether to optimize as a real build does. That takes several times as long, and matters only if the result is run."""
    python_library: str = ""
    """A pattern for the libpython to link, so that the linker reports missing symbols."""
    c_library: str = ""
    """The C library that must define every symbol that is not Python's."""


TARGETS = {
    # Zig includes clang, macOS's headers and the list of libSystem's symbols.
    "macos": Target(
        (sys.executable, "-m", "ziglang", "cc", "-target", "aarch64-macos", "-fno-sanitize=all"),
        python_library="lib/libpython3.*.dylib",
    ),
    "musl": Target(("musl-gcc",), c_library="/usr/lib/x86_64-linux-musl/libc.so"),
    # Importing the result finds a missing symbol.
    "arm64": Target(("aarch64-linux-gnu-gcc",), is_optimized=True),
}


def compile_engine(target: Target, python: Path, directory: Path) -> list[Path]:
    """Compile the engine into `directory` against the headers of the Python installed at `python`. Return the object files.

    Raises: CalledProcessError on an error, or a warning about our own code.
    """
    (header,) = python.glob("include/python3.*/Python.h")
    command = [*target.compiler, *FLAGS, "-g0", "-isystem", str(header.parent), "-I", str(SOURCES)]
    command += ["-I", str(write_generated_headers(directory)), "-c"]
    translated = choose_translated_flags(cythonize(OBJECTS))

    def compile_file(source: Path) -> Path:
        """Compile `source` and return its object file."""
        result = directory / f"{source.parent.name}-{source.stem}.o"
        level = choose_optimization(f"{source.parent.name}/{source.stem}") if target.is_optimized else "-O0"
        # Cython's output is held only to declared functions, which clang requires by default.
        warnings = translated.get(source, (*WARNINGS, "-Werror"))
        subprocess.run([*command, level, *warnings, source, "-o", result], check=True)
        return result

    with ThreadPoolExecutor(count_usable_cpus()) as pool:
        return list(pool.map(compile_file, [*translated, *sorted(SOURCES.glob("*/*.c"))]))


def link_engine(target: Target, python: Path, objects: Sequence[Path], module: Path) -> None:
    """Link `objects` to `module`.

    Raises: CalledProcessError if that fails.
    """
    libraries = [next(python.glob(target.python_library))] if target.python_library else []
    subprocess.run([*target.compiler, "-shared", *objects, *libraries, "-lm", "-o", module], check=True)


def list_symbols(library: Path | str, option: str) -> set[str]:
    """Return the dynamic symbols of `library` that nm's `option` selects, apart from the weak references."""
    output = subprocess.run(["nm", "--dynamic", option, library], capture_output=True, text=True, check=True).stdout
    return {name for *_, kind, name in map(str.split, output.splitlines()) if kind != "w"}


def find_missing_symbols(module: Path, c_library: str) -> list[str]:
    """Return the symbols that `module` needs, and that neither `c_library` nor Python defines."""
    missing = list_symbols(module, "--undefined-only") - list_symbols(c_library, "--defined-only")
    return sorted(name for name in missing if not name.startswith(PYTHON_PREFIXES))


def main() -> None:
    """Build the module that the command line asks for. Exit with status 1 if it needs a symbol that its system lacks."""
    parser = argparse.ArgumentParser(description="Compile and link the native engine for another system.")
    parser.add_argument("target", choices=TARGETS)
    parser.add_argument("python", type=Path)
    parser.add_argument("output", type=Path)
    options = parser.parse_args()
    target = TARGETS[options.target]
    with TemporaryDirectory() as directory:
        objects = compile_engine(target, options.python, Path(directory))
        link_engine(target, options.python, objects, options.output)
    if target.c_library and (missing := find_missing_symbols(options.output, target.c_library)):
        sys.exit(f"{options.target} lacks these symbols: {', '.join(missing)}")
    print(f"Compiled and linked {len(objects)} files for {options.target}.")


if __name__ == "__main__":
    main()
