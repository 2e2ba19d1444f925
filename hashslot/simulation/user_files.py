"""Loads a user's Python file, such as a scenario. Performs I/O: executes files."""

import importlib.util
from pathlib import Path
from types import ModuleType


def execute_user_file(path: Path, module_name: str) -> ModuleType:
    """Execute the file at `path` as a module called `module_name`, and return the module."""
    spec = importlib.util.spec_from_file_location(module_name, path)
    assert spec is not None and spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module
