"""Cross-compile the native engine for macOS on Apple silicon, and link it against macOS's and Python's libraries.

    CONDA_OVERRIDE_OSX=11.0 micromamba create -p .servers/macos --platform osx-arm64 -c conda-forge python
    pip install ziglang
    python .ci/build_for_macos.py .servers/macos

Zig includes clang, macOS's headers and the list of libSystem's symbols. A real build leaves Python's symbols undefined,
which would hide any other missing one, so this links libpython instead. Nothing is run.
"""

from __future__ import annotations

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

from deploy.build_native import (
    FLAGS,
    OBJECTS,
    SOURCES,
    TRANSLATED_FLAGS,
    WARNINGS,
    count_usable_cpus,
    cythonize,
    write_generated_headers,
)

COMPILER = (sys.executable, "-m", "ziglang", "cc", "-target", "aarch64-macos")


def build(python: Path, directory: Path) -> int:
    """Compile and link the engine in `directory` for the macOS Python installed at `python`. Return the number of files.

    Raises: CalledProcessError on an error, or a warning about our own code.
    """
    (headers,) = python.glob("include/python3.*")
    (library,) = python.glob("lib/libpython3.*.dylib")
    # Optimizing would take several times as long, and find nothing more.
    command = [*COMPILER, *FLAGS, "-O0", "-g0", "-fno-sanitize=all", "-isystem", str(headers), "-I", str(SOURCES)]
    command += ["-I", str(write_generated_headers(directory)), "-c"]

    def compile_file(source: Path) -> Path:
        """Compile `source` and return its object file."""
        result = directory / f"{source.parent.name}-{source.stem}.o"
        # Cython's output is held only to declared functions, which clang requires by default.
        warnings = TRANSLATED_FLAGS if source.parent == OBJECTS else [*WARNINGS, "-Werror"]
        subprocess.run([*command, *warnings, source, "-o", result], check=True)
        return result

    with ThreadPoolExecutor(count_usable_cpus()) as pool:
        objects = list(pool.map(compile_file, [*cythonize(OBJECTS), *sorted(SOURCES.glob("*/*.c"))]))
    subprocess.run(
        [*COMPILER, "-shared", "-fno-sanitize=all", *objects, library, "-o", directory / "core.dylib"], check=True
    )
    return len(objects)


if __name__ == "__main__":
    with TemporaryDirectory() as temporary:
        print(f"Compiled and linked {build(Path(sys.argv[1]), Path(temporary))} files for macOS.")
