"""Build a mypyc-compiled copy of the code that fault runs execute, which makes long series several times faster.

The copy makes two things explicit that mypyc cannot infer: constants are marked `Final`, and each msgspec `Struct`
becomes a plain class with the methods that msgspec would generate. Flags are tested as integers. The logic is unchanged.
"""

import ast
import hashlib
import re
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support.tools import ROOT

COPIED = (
    "hashslot/gossip",
    "hashslot/cluster",
    "hashslot/node",
    "hashslot/simulation",
    "hashslot/verify",
    "tests/support",
    "tests/system/simulation",
)
COMPILED = {
    "hashslot/gossip": "core cron detector events gossip_section heartbeats ids inbound machine members messages outbox "
    "pings sync_status verification",
    "hashslot/cluster": "core driver epochs events health idle machine roles settings slotmap outages transitions",
    "hashslot/cluster/startup": "inquiry_state saved_state saving",
    "hashslot/cluster/failover": "challenges copies elections failover_state hidden_majority isolated_primary lease "
    "lease_lengths lease_state manual_failover primary_link rejoining replica_migration restarts succession voting "
    "write_confirmation",
    "hashslot/cluster/ownership": "claims handovers numbers pacing transfers",
    "hashslot/cluster/synchronous": "in_sync_set shard_answers sync_epochs sync_queries sync_state sync_waits",
    "hashslot/cluster/voters": "voter_list voter_rounds voter_state",
    "hashslot/simulation": "network nodes serving world",
    "tests/system/simulation": "fault_nodes fault_run sync_run",
    "tests/support": "checked_world",
}
"""By directory, the modules in which a fault run spends its time."""

_REPLACE = """
from typing import Any

def replace(old: Any, /, **changes: Any) -> Any:
    if not hasattr(old, "copy_fields"):
        return type(old)(**{name: getattr(old, name) for name in old.__match_args__} | changes)
    new = old.copy_fields()
    for name in changes:
        setattr(new, name, changes[name])
    return new

def force_setattr(instance: Any, name: str, value: Any) -> None:
    setattr(instance, name, value)
"""
_SETUP = """
import sys
from mypyc.build import mypycify
from setuptools import setup

# mypyc leaves out what mypy takes for unreachable, which it is not where a call has changed an attribute.
options = ["--follow-imports=silent", "--warn-unreachable"]
modules = mypycify([*options, *sys.argv[1:]], opt_level="2", debug_level="0", multi_file=True)
for module in modules if sys.platform == "linux" else ():
    module.extra_compile_args += ["-fno-semantic-interposition", "-fno-plt", "-fno-stack-protector"]
setup(ext_modules=modules, packages=[], script_args=["build_ext", "--inplace"])
"""


def _generate_struct_methods(
    name: str, fields: list[ast.AnnAssign], options: dict[str | None, object], has_post_init: bool
) -> str:
    """Return the source of the methods that msgspec would generate for the Struct `name`."""
    names = tuple(ast.unparse(item.target) for item in fields)
    parameters, lines = ["self"], ["pass"]
    for field, item in zip(names, fields, strict=True):
        kind, value = ast.unparse(item.annotation), field
        match item.value:
            case None:
                parameters.append(f"{field}: {kind}")
            case ast.Call(keywords=[ast.keyword("default_factory", factory)]):
                parameters.append(f"{field}: {kind} | None = None")
                value = f"({ast.unparse(factory)})() if {field} is None else {field}"
            case default:
                parameters.append(f"{field}: {kind} = {ast.unparse(default)}")
        lines.append(f"self.{field}: {kind} = {value}")
    lines += ["self.__post_init__()"] * has_post_init
    text = f"__match_args__: Final = {names}\ndef __init__({', '.join(parameters)}) -> None: {'; '.join(lines)}\n"
    if not has_post_init:
        text += f"def copy_fields(self) -> {name}: return {name}({''.join(f'self.{field}, ' for field in names)})\n"
    if options.get("eq", True):
        same = "".join(f" and self.{field} == other.{field}" for field in names)
        text += f"def __eq__(self, other: object) -> bool: return self is other or isinstance(other, {name}){same}\n"
    if options.get("frozen"):
        text += f"def __hash__(self) -> int: return hash(({''.join(f'self.{field}, ' for field in names)}))\n"
    return text


def _prepare_for_mypyc(source: str) -> str:
    """Return a module's `source` with `Final` constants and with Structs rewritten as plain classes."""
    body: list[ast.stmt] = []
    source = re.sub(r"([\w.]*flags) & (\w+Flag\.\w+)", r"int(\1) & int(\2)", source)
    for statement in ast.parse(source).body:
        body.append(statement)
        match statement:
            case ast.ImportFrom(module="__future__"):
                body += ast.parse("from typing import Final").body
            case ast.Assign(targets=[ast.Name(name)]) if name.isupper() and name != "SLOT_COUNT":
                # For SLOT_COUNT, mypyc would fold 1 << 16384 and fail to emit the result.
                body[-1:] = ast.parse(f"{name}: Final = {ast.unparse(statement.value)}").body
            case ast.ClassDef(bases=[ast.Name("Struct" | "NamedTuple")]):
                fields = [item for item in statement.body if isinstance(item, ast.AnnAssign)]
                options = {item.arg: ast.literal_eval(item.value) for item in statement.keywords}
                has_post_init = any(getattr(item, "name", "") == "__post_init__" for item in statement.body)
                methods = ast.parse(_generate_struct_methods(statement.name, fields, options, has_post_init)).body
                statement.body = methods + [item for item in statement.body if item not in fields]
                statement.bases, statement.keywords = [], []
    return ast.unparse(ast.Module(body, []))


def build() -> Path:
    """Return the directory to import the compiled copy from. It is rebuilt, which takes minutes, if a source has changed."""
    paths = [ROOT / "tests/__init__.py", *(path for directory in COPIED for path in (ROOT / directory).rglob("*.py"))]
    sources = {
        path.relative_to(ROOT).as_posix(): path.read_text().replace("from msgspec.structs import", "from structs import")
        for path in paths
    }
    names = [f"{directory}/{module}.py" for directory, modules in COMPILED.items() for module in modules.split()]
    compiled = {name: _prepare_for_mypyc(sources[name]) for name in names}
    copy = ROOT / "build/fault_runs" / sys.implementation.cache_tag
    stamp = copy / hashlib.sha256(repr((compiled, _REPLACE)).encode()).hexdigest()
    if not stamp.exists():
        shutil.rmtree(copy, ignore_errors=True)
    generated = {"hashslot/__init__.py": "", "structs.py": _REPLACE, "mypy.ini": "[mypy]"}
    for name, text in (sources | compiled | generated).items():
        (copy / name).parent.mkdir(parents=True, exist_ok=True)
        (copy / name).write_text(text)
    if not stamp.exists():
        done = subprocess.run([sys.executable, "-c", _SETUP, "structs.py", *names], cwd=copy, capture_output=True, text=True)
        if done.returncode:
            sys.exit(f"{done.stdout}{done.stderr}\nCompilation failed. Fault runs also work without --compiled.")
        stamp.touch()
    return copy
