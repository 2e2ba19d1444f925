"""Makes sure that all nodes can read the files that their options name. Performs I/O: inspects files."""

import os
import re
from pathlib import Path

from hashslot.formats.input_file import is_stream
from hashslot.local.errors import LaunchError
from hashslot.local.spec.options import NodeOptions, Option
from hashslot.node.settings.config_file import INPUT_PATH

_DESCRIPTOR_PATH = re.compile(r"/dev/stdin|/dev/fd/\d+|/proc/self/fd/\d+")


def locate_files(options: NodeOptions) -> NodeOptions:
    """Return `options` with absolute paths for the files that all nodes read, because each runs in its own directory."""
    return NodeOptions(map(_locate_file, options))


def _locate_file(option: Option) -> Option:
    """Return `option` with an absolute path if it names an input file, and otherwise unchanged."""
    if len(option.values) != 1 or not (path := option.values[0]):
        return option
    if option.name == "target":
        from hashslot.node.settings.target_file import locate_target

        return Option.parse(["--target", locate_target(path)])
    return Option.parse([f"--{option.name}", str(Path(path).absolute())]) if INPUT_PATH.fullmatch(option.name) else option


def _cannot_be_shared(path: str) -> bool:
    """Return whether `path` can be read only once, or names another file in each process."""
    names = [path, os.readlink(path)] if os.path.islink(path) else [path]
    return is_stream(path) or any(map(_DESCRIPTOR_PATH.fullmatch, names))


def refuse_streams(options: NodeOptions) -> None:
    """Raise LaunchError if one of the `options` names a pipe or standard input, which the nodes would find empty."""
    for option in options:
        if INPUT_PATH.fullmatch(option.name) or option.name in ("include-shared", "target"):
            for value in filter(_cannot_be_shared, option.values):
                raise LaunchError(
                    f"--{option.name} {value} is a pipe or standard input, but each node reads it at every start. "
                    "Save it to a file, and name that file."
                )
