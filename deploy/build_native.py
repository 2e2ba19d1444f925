"""Compile the native engine (node/native), either as a command for developers or as hatchling's build hook.

    python deploy/build_native.py                        compile in place, only what changed
    python deploy/build_native.py --sanitize tests/node  run tests on an engine that checks its own memory accesses

An installation gets the native engine if a C compiler is available. Otherwise it gets the Python engine, and a file
that records the reason. `HASHSLOT_NATIVE=0` skips the compilation, and `HASHSLOT_NATIVE=1` makes a failure an error.
`HASHSLOT_NATIVE=portable` builds the pure Python wheel of a release, which gives a reason that suits its users.
The build honours CC, CPPFLAGS, CFLAGS, LDFLAGS and, on macOS, ARCHFLAGS. With `CFLAGS=-O0` it takes a fraction of the time.
"""

import argparse
import ast
import hashlib
import json
import os
import re
import runpy
import shlex
import shutil
import subprocess
import sys
import sysconfig
import time
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from fnmatch import fnmatch
from importlib import metadata
from itertools import accumulate
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, cast

try:
    from hatchling.builders.hooks.plugin.interface import BuildHookInterface
except ImportError:  # run by hand
    BuildHookInterface = object

ROOT = Path(__file__).resolve().parent.parent
SOURCES = ROOT / "node" / "native"
OBJECTS = ROOT / "build" / "native"
"""Object files of in-place builds, so that the next build compiles only what changed."""
WHEEL_DIRECTORY = "hashslot/node/native"
MODULE = f"core{sysconfig.get_config_var('EXT_SUFFIX')}"
NOT_BUILT = "not_built.txt"
"""Written instead of the module if it cannot be built. It holds the reason, which node/native/choice.py reports."""
CYTHON = "cython>=3.1,<3.3"
"""In code from Cython 3.3.2, a list comprehension that runs out of memory frees its last element twice."""
RUN_CYTHON = """
import gc, json, sys
gc.disable()
from Cython.Compiler.Main import main
for sys.argv[1:] in json.loads(sys.argv[1]):
    gc.freeze()
    main(command_line=True)
    gc.collect()
"""
"""Runs Cython for each of several command lines. Starting it takes as long as a translation, and so would automatic
garbage collection."""
DIRECTIVES = {
    ".pyx": "auto_pickle=False,binding=False,boundscheck=False,wraparound=False,cdivision=True,initializedcheck=False",
    ".py": "auto_pickle=False,binding=False",
}
"""Cython's directives for each kind of source."""

FLAGS = (
    *("-DNDEBUG", "-DPY_SSIZE_T_CLEAN", "-fPIC", "-fvisibility=hidden", "-fno-strict-aliasing", "-fwrapv", "-pipe"),
    "-ffp-contract=off",  # On ARM, compilers fuse multiplications and additions, which rounds differently than Python.
)
WARNINGS = ("-Wall", "-Wextra", "-Wno-unused-parameter")
TRANSLATED_FLAGS = (
    *("-w", "-fno-plt", '-DCYTHON_SMALL_CODE=__attribute__((cold, optimize("O0")))'),
    *("-include", "bridge/tracebacks.h"),
)
"""Options for Cython's output. Without the PLT, each call of the interpreter saves a jump. The macro marks the functions
that run once, on import."""
OPTIMIZATION_LEVELS = (
    # These run on every wake-up or request. This level moves error handling out of the way.
    ("-O2", ("native/units_service", "native/units_sockets", "native/state_context", "native/kernels_*")),
    ("-O1", ("native/units_dispatcher", "native/units_shared_fields", "native/units_store", "native/types_*")),
    ("-O1", ("native/clients_blocking", "native/clients_transactions", "native/strings_*", "native/commands_arguments")),
    (
        "-O1",
        ("native/hashes_*", "native/generic_expiry", "native/lists_*", "native/sorted_sets_*", "native/streams_reading"),
    ),
    ("-Og", ("native/*",)),  # Cython's other output, which mostly calls Python or our C code.
    ("-O1", ("lua/*",)),  # Mostly parses arguments and builds replies. The loops over data are elsewhere.
    ("-O2", ("*",)),
)
"""How much each file is optimized; the first pattern that matches counts. Each level doubles the compilation time."""
SANITIZE = (
    *("-Og", "-g1"),  # Compiles three times as fast as -O1 -g. Reports still name each file and line.
    *("-UNDEBUG", "-fno-omit-frame-pointer", "-fsanitize=address,undefined", "-fno-sanitize-recover"),
    "--param=asan-stack=0",  # greenlet copies the stack of a script, which would be reported as reading its red zones.
)
SKIP_REASONS = {
    "0": "HASHSLOT_NATIVE=0 was set when it was installed",
    "portable": "the pure Python wheel was installed (on Linux and macOS, pip's --no-binary hashslot compiles the engine)",
}
"""The values of HASHSLOT_NATIVE that skip the compilation, each with the reason that a node reports."""
COMPILING_NOTICE = (
    "hashslot: compiling the native engine, which takes up to a minute on two cores. HASHSLOT_NATIVE=0 skips this."
)
NEWEST_PYTHON = (3, 14)
"""The newest version for which every dependency has wheels."""


class NativeBuildError(Exception):
    """The native engine cannot be built. The message is the reason that a node reports later."""


def find_compiler() -> list[str]:
    """Return the command line of the C compiler: the first that exists of $CC, Python's own CC, cc, gcc and clang.

    Raises: NativeBuildError if the platform is unsupported, or the compiler or Python's headers are missing.
    """
    if sys.implementation.name != "cpython" or sys.platform == "win32":
        raise NativeBuildError("it requires CPython on Linux or macOS")
    if sysconfig.get_config_var("Py_GIL_DISABLED"):  # The engine's allocator for Python objects has no locks.
        raise NativeBuildError("it does not support free-threaded Python")
    for command in (os.environ.get("CC"), sysconfig.get_config_var("CC"), "cc", "gcc", "clang"):
        argv = shlex.split(command or "")
        if argv and shutil.which(argv[0]):
            break
    else:
        raise NativeBuildError("no C compiler was found when it was installed")
    if not Path(sysconfig.get_path("include"), "Python.h").exists():
        raise NativeBuildError("Python's headers were missing when it was installed (see the package python3.14-dev)")
    return argv


def choose_compile_flags(environ: Mapping[str, str], platform: str, own: Sequence[str] = ()) -> list[str]:
    """Return the C compiler's options on `platform`: the defaults, the file's `own`, and CFLAGS and the like from `environ`.

    They are in this order, so that the environment overrides all others.
    """
    # Only Apple's compiler knows -arch, and shell profiles that are shared between systems often set ARCHFLAGS.
    names = ["CPPFLAGS", "CFLAGS", *(["ARCHFLAGS"] if platform == "darwin" else [])]
    calls = ["-fno-plt"] if platform == "linux" else []  # A call through a stub touches one more page of cold code.
    return [*FLAGS, *calls, *own, *(flag for name in names for flag in shlex.split(environ.get(name, "")))]


def choose_link_flags(environ: Mapping[str, str], platform: str) -> list[str]:
    """Return the options that follow the object files when the module is linked on `platform`.

    They include the compiler's options, because some, such as -arch and -flto, must be given to both steps.
    """
    kind = ["-bundle", "-undefined", "dynamic_lookup"] if platform == "darwin" else ["-shared"]
    libraries = ["-lm", "-ldl"] if platform == "linux" else ["-lm"]  # Before 2.34, glibc has dlopen in libdl.
    return [*choose_compile_flags(environ, platform), *kind, *shlex.split(environ.get("LDFLAGS", "")), *libraries]


def choose_translated_flags(translations: Sequence[Path]) -> dict[Path, tuple[str, ...]]:
    """Return the options for each C file that `cythonize` has returned. They give its init function a unique name."""
    pairs = zip(list_cython_modules(), translations, strict=True)
    return {path: (*TRANSLATED_FLAGS, f"-DPyInit_{source.stem}=PyInit_{path.stem}") for source, path in pairs}


def choose_optimization(name: str) -> str:
    """Return the optimization option for the C file `name`, such as `store/table`. Cython's output is in `native/`."""
    return next(level for level, patterns in OPTIMIZATION_LEVELS if any(fnmatch(name, pattern) for pattern in patterns))


def build(target: Path, objects: Path, extra: Sequence[str] = ()) -> int:
    """Compile the engine into the file `target` and return the number of files that had to be compiled.

    `objects` is the directory for object files, and `extra` holds additional compiler options.

    Raises: NativeBuildError if there is no compiler or compilation fails.
    """

    def choose_command(own: Sequence[str]) -> list[str]:
        """Return the compiler and its options for a file that has the options `own`."""
        return [*find_compiler(), *choose_compile_flags(os.environ, sys.platform, own), *extra]

    # The recorded prerequisites are absolute paths, so a copy of a checkout cannot use the original's object files.
    variant = [str(ROOT), MODULE, sysconfig.get_path("include"), *choose_command(TRANSLATED_FLAGS), OPTIMIZATION_LEVELS]
    build_dir = objects / hashlib.sha256(ascii(variant).encode()).hexdigest()[:16]
    build_dir.mkdir(parents=True, exist_ok=True)
    includes = ["-I", sysconfig.get_path("include"), "-I", str(SOURCES), "-I", str(write_generated_headers(build_dir))]

    def precompile(level: str) -> list[str]:
        """Return the options that select the optimization `level`, and Python.h as precompiled for it."""
        return [level, *precompile_python_header([*choose_command([level]), *includes], build_dir / f"python{level}.h")]

    def compile_file(source: Path, name: str, own: Sequence[str]) -> tuple[Path, bool]:
        """Compile the C file `source`, known as `name`, with the options `own`, unless its object file is up to date.

        Returns the path of the object file and whether it was rebuilt.
        """
        result = build_dir / f"{name.replace('/', '-')}.o"
        command = choose_command([*level_options[choose_optimization(name)].result(), *own, *includes])
        return result, update_object_file(command, source, result)

    pool = ThreadPoolExecutor(count_usable_cpus())
    try:
        translations = pool.submit(cythonize, objects)
        level_options = {level: pool.submit(precompile, level) for level in dict(OPTIMIZATION_LEVELS)}
        own_files = sorted(SOURCES.glob("*/*.c"))
        futures = [pool.submit(compile_file, path, f"{path.parent.name}/{path.stem}", WARNINGS) for path in own_files]
        for path, flags in choose_translated_flags(translations.result()).items():
            futures.append(pool.submit(compile_file, path, f"native/{path.stem}", flags))
        results = [future.result() for future in futures]
    finally:
        pool.shutdown(cancel_futures=True)  # After an error or Ctrl-C, do not compile the remaining files.
    names = [str(path) for path, _ in results]
    linked = build_dir / MODULE
    _run([*find_compiler(), *names, *choose_link_flags(os.environ, sys.platform), *extra, "-o", str(linked)])
    # Running processes may have the old file mapped, so replace it instead of overwriting it.
    shutil.copy(linked, target.with_suffix(".new"))
    target.with_suffix(".new").replace(target)
    return sum(changed for _, changed in results)


def update_object_file(command: Sequence[str], source: Path, result: Path) -> bool:
    """Compile `source` to `result` with the compiler `command`, unless that is up to date. Return whether it was compiled.

    Raises: NativeBuildError if compilation fails.
    """
    rule, draft = result.with_suffix(".d"), result.with_suffix(".new")
    if rule.exists() and not needs_rebuild(result, read_prerequisites(os.fsdecode(rule.read_bytes()))):
        return False
    result.unlink(missing_ok=True)
    draft.touch()
    started_ns = draft.stat().st_mtime_ns  # A network file system has its own clock.
    _run([*command, "-MMD", "-MF", str(rule), "-MT", "object", "-c", str(source), "-o", str(draft)])
    _publish(draft, result, started_ns)
    return True


def _publish(draft: Path, result: Path, started_ns: int) -> None:
    """Rename the finished file `draft` to `result`, with `started_ns`, the start of its build, as its modification time.

    That way it never looks up to date after an interrupted build, or after a source was saved during the build.
    """
    os.utime(draft, ns=(started_ns, started_ns))
    draft.replace(result)


def read_prerequisites(rule: str) -> list[Path]:
    """Return the files that an object file was compiled from, given the `rule` for make that the compiler has written."""
    names = re.findall(r"(?:\\[ #]|\S)+", rule.replace("\\\n", " ").partition(":")[2])
    return [ROOT / re.sub(r"\\(?=[ #])", "", name).replace("$$", "$") for name in names]


def precompile_python_header(command: Sequence[str], header: Path) -> list[str]:
    """Precompile Python.h as `header` with the compiler `command`, and return the options that use the result.

    Parsing it is most of the work for a small file. Returns no options unless the compiler is GCC, which falls back to
    the header's text if it cannot use the result.
    """
    result = header.with_suffix(".h.gch")
    with suppress(OSError, subprocess.CalledProcessError):
        if needs_rebuild(result, [header, Path(sysconfig.get_path("include"), "Python.h")]):
            header.write_text("#include <Python.h>\n", encoding="utf-8")
            subprocess.run([*command, "-c", str(header), "-o", str(result)], cwd=ROOT, capture_output=True, check=True)
        with result.open("rb") as file:
            if file.read(4) == b"gpch":
                return ["-include", str(header)]
    return []


def write_generated_headers(directory: Path) -> Path:
    """Write those of the generated headers that have changed to `directory`/generated, and return `directory`."""
    (directory / "generated").mkdir(exist_ok=True)
    for name, text in generate_headers().items():
        path = directory / "generated" / name
        if not path.exists() or path.read_text(encoding="utf-8") != text:
            path.write_text(text, encoding="utf-8")
    return directory


def generate_headers() -> dict[str, str]:
    """Return the C headers, by file name, that declare what the Python sources mark as shared (see boundary.py)."""
    layouts, constants, definitions = [], [], []
    for module, tree in _parse_marked_modules():
        for node in ast.walk(tree):
            match node:
                case ast.Call(ast.Name("shared_constant"), [ast.Constant(str(name)), expression]):
                    value = int(eval(ast.unparse(expression), {"__builtins__": {}}))
                    constants.append(f"#define {name} ({value}{'ll' if value.bit_length() > 31 else ''})")
                    definitions.append(f"{name}={value}")
                case ast.ClassDef(class_name, decorator_list=[ast.Call(ast.Name("shared_slots"), arguments), *_]):
                    prefix, slots = map(ast.literal_eval, arguments)
                    layouts += _declare_layout(prefix, module, class_name, slots.split())
                    definitions.append(" ".join([f"{prefix}_CLASS={module}", class_name, *slots.split()]))
    names = [
        '#define BOUNDARY_DEFINITIONS "' + "\\n".join(definitions) + '"',
        '#define COMPILED_MODULE_NAMES "' + " ".join(map(_name_module, list_compiled_modules())) + '"',
        '#define SOURCE_CHECKSUMS "' + " ".join(_checksum_sources()) + '"',
    ]
    head = "/* Generated by deploy/build_native.py. See node/native/boundary.py. */\n#pragma once\n"
    headers = {"layouts.h": layouts, "constants.h": constants, "names.h": names}
    return {name: head + "\n".join(lines) + "\n" for name, lines in headers.items()}


def _checksum_sources() -> Iterator[str]:
    """Yield PATH=CRC32 for each source of the engine, by which node/native/choice.py notices an outdated build."""
    sources = {*SOURCES.glob("*/*.[ch]")}.union(*map(list_cython_inputs, list_cython_modules()))
    for path in sorted(filter(Path.exists, sources)):
        yield f"{path.relative_to(ROOT).as_posix()}={zlib.crc32(path.read_bytes())}"


def _parse_marked_modules() -> Iterator[tuple[str, ast.Module]]:
    """Yield the name and the syntax tree of each module of the node that imports boundary.py."""
    for path in sorted((ROOT / "node").rglob("*.py")):
        if "native.boundary import" in (text := path.read_text(encoding="utf-8")):
            yield _name_module(path), ast.parse(text)


def _name_module(path: Path) -> str:
    """Return the name under which the source file `path` is imported."""
    return ".".join(["hashslot", *path.relative_to(ROOT).with_suffix("").parts])


def name_translation(source: Path) -> str:
    """Return the name of the C file for `source`. Its stem also names the init function, which must be unique."""
    return "core.c" if source == SOURCES / "core.pyx" else f"{source.parent.name}_{source.stem}.c"


def list_compiled_modules() -> list[Path]:
    """Return the Python sources that are also compiled (see node/native/compiled_modules.py)."""
    return [path.with_suffix(".py") for path in _list_declarations() if SOURCES not in path.parents]


def _list_declarations() -> list[Path]:
    """Return all `.pxd` files."""
    return sorted(path for package in ("cluster", "node") for path in (ROOT / package).rglob("*.pxd"))


def list_cython_modules() -> list[Path]:
    """Return the sources that Cython translates, with the largest first."""
    sources = [*SOURCES.rglob("*.pyx")]
    sources += [kernel if (kernel := path.with_suffix(".pyx")).exists() else path for path in list_compiled_modules()]
    return sorted(sources, key=lambda each: -sum(path.stat().st_size for path in list_cython_inputs(each) if path.exists()))


def list_cython_inputs(source: Path) -> set[Path]:
    """Return `source` and our other files that Cython reads for it: its own .pxd file, and what is included or cimported.

    A missing file that another one names is listed too, so that Cython is run and reports it.
    """
    found, pending = set(), [source, *filter(Path.exists, [source.with_suffix(".pxd")])]
    while pending:
        if (path := pending.pop()) not in found:
            found.add(path)
            text = path.read_text(encoding="utf-8") if path.exists() else ""
            pending += [SOURCES / name for name in re.findall(r'(?m)^ *include "(.+?)"', text)]
            for dot, name in re.findall(r"(?m)^from (\.?)(?!cython |cpython )(\w+) cimport", text):
                pending.append(SOURCES / ("units" if dot else "bridge") / f"{name}.pxd")
            for name in re.findall(r"(?m)^(?:from (?=\S+ cimport)|cimport )hashslot\.([\w.]+)", text):
                pending.append(ROOT / f"{name.replace('.', '/')}.pxd")
    return found


def _declare_layout(prefix: str, module: str, class_name: str, slots: Sequence[str]) -> list[str]:
    """Return the lines of C that declare the `ClassLayout` of a class, and the indexes and the number of its `slots`."""
    indexes = "".join(f"{prefix}_{slot.lstrip('_').upper()}, " for slot in slots)
    names = ", ".join(f'"{slot}"' for slot in slots) or "0"
    return [
        f"enum {{ {indexes}{prefix}_ATTRS }};",
        f'_Static_assert({prefix}_ATTRS <= CLASS_ATTRS_MAX, "raise CLASS_ATTRS_MAX");',
        f'CLASS_LAYOUT({prefix}_CLASS, .module = "{module}", .name = "{class_name}", .slots = {{{names}}})',
    ]


def count_usable_cpus() -> int:
    """Return how many compilers to run at once. The package cannot be imported while it is being built."""
    count: int = runpy.run_path(str(ROOT / "node" / "base" / "cpu_affinity.py"))["count_usable_cpus"]()
    return count


def cythonize(objects: Path) -> list[Path]:
    """Translate those of `list_cython_modules` that have changed to C in the directory `objects`. Return all C files.

    An sdist includes these files, so installing from one does not need Cython.
    """
    sources = list_cython_modules()
    if (SOURCES / "core.c").exists():
        return [SOURCES / name_translation(source) for source in sources]
    results = {source: objects / name_translation(source) for source in sources}
    changed = [source for source in sources if needs_rebuild(results[source], [*list_cython_inputs(source), Path(__file__)])]
    if changed:
        objects.mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(dir=objects) as temporary:
            started_ns = os.stat(temporary).st_mtime_ns
            _translate(changed, Path(temporary))
            for source in changed:
                _publish(Path(temporary, results[source].name), results[source], started_ns)
    return list(results.values())


def _translate(sources: Sequence[Path], directory: Path) -> None:
    """Run Cython on `sources`, and write the C files to the empty `directory`."""
    for path in _list_declarations():  # Cython looks for a module's declarations under its full name.
        package = directory / "hashslot" / path.parent.relative_to(ROOT)
        package.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, package)
    common = ["-3", "-I", str(directory), "-I", str(SOURCES), "-I", str(SOURCES / "bridge")]
    command_lines = []
    for source in sources:
        options = ["-X", DIRECTIVES[source.suffix], "--module-name", _name_module(source), "--no-docstrings"]
        options += ["-o", str(directory / name_translation(source))]
        (directory / "hashslot" / source.relative_to(ROOT)).parent.mkdir(parents=True, exist_ok=True)
        (directory / "hashslot" / source.relative_to(ROOT)).write_bytes(_prepare_source(source))
        command_lines.append([*common, *options, str(Path("hashslot", source.relative_to(ROOT)))])
    _run([sys.executable, "-c", RUN_CYTHON, json.dumps(command_lines)], directory)


def _prepare_source(source: Path) -> bytes:
    """Return the text of `source` as Cython must see it: a Python module has only the annotations that give a C type.

    node/native/compiled_modules.py states the rule. All lines keep their numbers.
    """
    text = source.read_bytes()
    if source.suffix != ".py":
        return text
    declarations = source.with_suffix(".pxd").read_text(encoding="utf-8")
    types = {"Args": "list", "Int64": "int64_t"}
    for names in re.findall(r"(?m)(?:^cdef class | cimport )([\w, ]+)", declarations):
        types |= {name: name for name in re.findall(r"\b[A-Z]\w+", names)}
    line_starts = [0, *accumulate(map(len, text.splitlines(keepends=True)))]
    edits = []
    # Cython would read Python 3.14's `except A, B:` as `except A as B:`, so that syntax must fail here.
    tree = ast.parse(text, source, feature_version=(3, 13))
    for annotation, replacement in _choose_annotations(tree, declarations, types):
        start = line_starts[annotation.lineno - 1] + annotation.col_offset
        end = line_starts[cast(int, annotation.end_lineno) - 1] + cast(int, annotation.end_col_offset)
        if not replacement:
            start = text.rindex(b":", 0, start)
        edits.append((start, end, replacement.encode() + b"\\\n" * text.count(b"\n", start, end)))
    for start, end, new in sorted(edits, reverse=True):
        text = text[:start] + new + text[end:]
    return text


def _choose_annotations(tree: ast.Module, declarations: str, types: dict[str, str]) -> Iterator[tuple[ast.expr, str]]:
    """Yield each annotation of a module's functions, and the type to put in its place, or "" to remove it.

    `declarations` is the text of the module's `.pxd` file, and `types` has the annotations that are types for Cython.
    """
    local_types = types | {"bytes": "bytes", "bytes | None": "bytes", "float": "float"}
    local_types |= {f"{name} | None": name for name, replacement in types.items() if name == replacement}
    blocks = dict(re.findall(r"(?m)^cdef class (\w+).*\n((?:(?: .*)?\n)*)", declarations))
    blocks[""] = "\n".join(re.findall(r"(?m)^cp?def .*", declarations))
    for statement in tree.body:
        owner, members = (statement.name, statement.body) if isinstance(statement, ast.ClassDef) else ("", [statement])
        for function in (member for member in members if isinstance(member, ast.FunctionDef)):
            is_declared = re.search(rf"def .*\b{function.name}\(", blocks.get(owner, ""))
            for node in ast.walk(function):
                match node:
                    case ast.arg(annotation=ast.expr() as annotation):
                        yield annotation, "" if is_declared else types.get(ast.unparse(annotation), "")
                    case ast.FunctionDef(returns=ast.expr() as annotation):
                        yield annotation, "object"
                    case ast.AnnAssign(ast.Name(), annotation):
                        yield annotation, local_types.get(ast.unparse(annotation), "object")


def reuse_translation(source: Path, objects: Path) -> None:
    """Copy the checkout's translation of `source` to `objects`, if this script and this version of Cython wrote it.

    The copy keeps its modification time, so `cythonize` still replaces it if `source` has changed.
    """
    translation = OBJECTS / name_translation(source)
    if needs_rebuild(translation, [Path(__file__)]):
        return
    with translation.open(encoding="utf-8") as text, suppress(metadata.PackageNotFoundError):
        if f"Generated by Cython {metadata.version('cython')} " in text.readline():
            shutil.copy2(translation, objects)


def needs_rebuild(result: Path, sources: Iterable[Path]) -> bool:
    """Return whether `result` is missing or older than any of `sources`, or one of those is missing."""
    try:
        written_ns = result.stat().st_mtime_ns
        return any(source.stat().st_mtime_ns > written_ns for source in sources)
    except FileNotFoundError:
        return True


def _run(command: Sequence[str], directory: Path = ROOT) -> None:
    """Run a build command in `directory` and copy its output to stderr.

    Raises: NativeBuildError with the first error line if the command fails.
    """
    process = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    print(process.stdout + process.stderr, end="", file=sys.stderr)
    if process.returncode:
        lines = (process.stdout + process.stderr).strip().splitlines() or [f"exit status {process.returncode}"]
        # Cython's first line says only that there is an error. The one with the file, line and column says which.
        errors = [line for line in lines if re.match(r"(?!warning).*\.(py|pyx|pxi|pxd):\d+:\d+: ", line)]
        error = next(iter(errors or [line for line in lines if "error" in line.lower()]), lines[-1])
        raise NativeBuildError(f"compiling it failed when it was installed: {error.strip()[:300]}")


# Build hook -----------------------------------------------------------------------------------------------------------


class NativeBuildHook(BuildHookInterface):  # type: ignore[misc]
    """Adds the engine to wheels, compiles it in place for editable installs, and adds Cython's output to the sdist."""

    def dependencies(self) -> list[str]:
        """Return Cython as a build requirement, unless core.c is bundled or a wheel is built without the native engine.

        Installers call this before they fetch any dependency, so it is also where an unsupported Python is refused.
        """
        if self.target_name == "wheel":
            check_python_version(sys.version_info[:2], os.environ)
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
        """Compile the native engine before hatchling writes the wheel, and list the compiled file in `build_data`.

        For an editable install (`version` is "editable"), the engine is compiled in the checkout instead. An sdist gets
        only Cython's C output.
        """
        self._temp_dir = TemporaryDirectory(prefix="hashslot-native-")
        directory = Path(self._temp_dir.name)
        if self.target_name == "sdist":
            for source in list_cython_modules():
                reuse_translation(source, directory)
            for path in cythonize(directory):
                build_data["force_include"][str(path)] = f"node/native/{path.name}"
        elif version == "editable":
            _build_or_record_reason(SOURCES, OBJECTS)
        else:
            artifact = _build_or_record_reason(directory, directory / "objects")
            build_data["force_include"][str(artifact)] = f"{WHEEL_DIRECTORY}/{artifact.name}"
            build_data["pure_python"] = artifact.name == NOT_BUILT
            build_data["infer_tag"] = artifact.name != NOT_BUILT

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Remove the temporary files after the archive has been written."""
        self._temp_dir.cleanup()


def check_python_version(version: tuple[int, int], environ: Mapping[str, str]) -> None:
    """Exit with an explanation if the dependencies have no wheels for this `version` of Python, unless the user insists.

    An upper bound in `requires-python` could not say what is missing, and uv ignores it.
    """
    if version > NEWEST_PYTHON and environ.get("HASHSLOT_ANY_PYTHON") != "1":
        newest, running = ("{}.{}".format(*each) for each in (NEWEST_PYTHON, version))
        sys.exit(
            f"hashslot supports Python up to {newest}, and this is Python {running}. Its dependency orjson "
            f"had no wheels for Python {running} when this version was released.\n"
            f"Use Python {newest}, for example with: uvx --python {newest} --from . hashslot up\n"
            "To install it anyway, set HASHSLOT_ANY_PYTHON=1. Without a wheel, orjson needs a C compiler and Rust."
        )


def _check_not_disabled() -> None:
    """Raise NativeBuildError if HASHSLOT_NATIVE asks to skip the compilation."""
    if reason := SKIP_REASONS.get(os.environ.get("HASHSLOT_NATIVE", "")):
        raise NativeBuildError(reason)


def _notify_user(message: str) -> None:
    """Print `message` to stderr, and to the terminal if that is another file: pip and uv hide the output of a build."""
    print(message, file=sys.stderr, flush=True)
    if not sys.stderr.isatty():
        with suppress(OSError), open("/dev/tty", "w", encoding="utf-8") as terminal:
            # A background job would be stopped for writing, if the terminal is set to `tostop`.
            if os.tcgetpgrp(terminal.fileno()) == os.getpgrp():
                print(f"\n{message}", file=terminal)  # The cursor may be behind the installer's spinner.


def _build_or_record_reason(directory: Path, objects: Path) -> Path:
    """Compile the native engine into `directory`, with object files in `objects`, and return the module's path.

    If the build fails, write the reason to a text file in `directory` and return that file's path instead.

    Raises: NativeBuildError if the build fails and `HASHSLOT_NATIVE=1` is set.
    """
    module, reason_file = directory / MODULE, directory / NOT_BUILT
    try:
        _check_not_disabled()
        find_compiler()
        _notify_user(COMPILING_NOTICE)
        build(module, objects)
        reason_file.unlink(missing_ok=True)
        return module
    except NativeBuildError as reason:
        if os.environ.get("HASHSLOT_NATIVE") == "1":
            raise
        module.unlink(missing_ok=True)
        reason_file.write_text(f"{reason}\n", encoding="utf-8")
        return reason_file


# Command line ---------------------------------------------------------------------------------------------------------


def main() -> int:
    """Compile the native engine in the checkout, and return the exit status.

    With `--sanitize`, run pytest on a build with AddressSanitizer and UBSan instead, then restore the normal build.
    """
    parser = argparse.ArgumentParser(description="Compile the native engine in place.")
    parser.add_argument(
        "--sanitize",
        nargs=argparse.REMAINDER,
        metavar="PYTEST-ARGUMENT",
        help="run these tests under AddressSanitizer and UndefinedBehaviorSanitizer, then restore the normal build",
    )
    options = parser.parse_args()
    started = time.monotonic()
    module = SOURCES / MODULE
    try:
        if options.sanitize is not None:
            build(module, OBJECTS, SANITIZE)
            try:
                # Sanitizer reports bypass sys.stderr, so pytest must not capture the file descriptors.
                return _run_sanitized([sys.executable, "-m", "pytest", "--capture=sys", *options.sanitize])
            finally:
                build(module, OBJECTS)
        count = build(module, OBJECTS)
    except NativeBuildError as reason:
        print(f"Cannot build the native engine: {reason}", file=sys.stderr)
        return 1
    (SOURCES / NOT_BUILT).unlink(missing_ok=True)
    print(f"{module.relative_to(ROOT)}: {count} files compiled in {time.monotonic() - started:.1f} s")
    return 0


def _run_sanitized(command: Sequence[str]) -> int:
    """Run `command` with AddressSanitizer preloaded and Python allocating from malloc, and return its exit status.

    The library must be preloaded because Python itself is not built with it. It intercepts C++ exceptions, which greenlet
    throws, so libstdc++ must be there from the start too.
    """
    queries = [[*find_compiler(), f"-print-file-name={name}"] for name in ("libasan.so", "libstdc++.so")]
    libraries = [subprocess.run(query, capture_output=True, text=True, check=True).stdout.strip() for query in queries]
    suppressions = ROOT / "deploy" / "sanitizer_suppressions.txt"
    settings = {
        "HASHSLOT_NATIVE": "1",
        "LD_PRELOAD": " ".join(libraries),
        "PYTHONMALLOC": "malloc",
        # Python does not free everything at exit, so tests/node/native/player.py checks for leaks while it runs.
        "ASAN_OPTIONS": f"detect_leaks=1:leak_check_at_exit=0:abort_on_error=1:suppressions='{suppressions}'",
        "UBSAN_OPTIONS": "print_stacktrace=1:abort_on_error=1",
    }
    return subprocess.run(command, cwd=ROOT, env={**os.environ, **settings}, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
