"""Checks that all nodes can read the files that their options name. Performs I/O: inspects files."""

import os
import re
from collections.abc import Sequence

from hashslot.formats.input_file import is_stream
from hashslot.local.errors import LaunchError
from hashslot.local.launching.node_options import group_options
from hashslot.node.settings.config_file import INPUT_PATH

_DESCRIPTOR_PATH = re.compile(r"/dev/stdin|/dev/fd/\d+|/proc/self/fd/\d+")


def _cannot_be_shared(path: str) -> bool:
    """Return whether `path` can be read only once, or names another file in each process."""
    names = [path, os.readlink(path)] if os.path.islink(path) else [path]
    return is_stream(path) or any(map(_DESCRIPTOR_PATH.fullmatch, names))


def refuse_streams(arguments: Sequence[str]) -> None:
    """Raise LaunchError if one of the node `arguments` names a pipe or standard input, which the nodes would find empty."""
    for name, values in group_options(arguments).items():
        if INPUT_PATH.fullmatch(name) or name in ("include-shared", "target"):
            for value in filter(_cannot_be_shared, values):
                raise LaunchError(
                    f"--{name} {value} is a pipe or standard input, but each node reads it at every start. "
                    "Save it to a file, and name that file."
                )
