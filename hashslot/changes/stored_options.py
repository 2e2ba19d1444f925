"""Merges new settings into the stored options of a cluster. Performs I/O: looks at the files that they name."""

from collections.abc import Mapping, Sequence

from hashslot.local.launching.cluster_dir import make_input_paths_absolute, remove_options
from hashslot.local.launching.node_options import format_arguments
from hashslot.local.launching.shared_files import refuse_streams
from hashslot.local.launching.up_line import list_users, remove_users
from hashslot.node.settings.config import BY_NAME


def merge_options(stored: Sequence[str], settings: Mapping[str, str]) -> list[str]:
    """Return the `stored` node options with `settings` in place of those of the same names. Users merge by their names.

    Raises: LaunchError if a setting names a file that the nodes cannot all read.
    """
    included = {"include": settings["include"]} if "include" in settings else {}  # First, so that named settings prevail.
    added = make_input_paths_absolute(format_arguments({**included, **settings}))
    refuse_streams(added)
    names = set(settings) - {"user"}
    for setting in (BY_NAME[name] for name in settings if name in BY_NAME):
        names.update((setting.name, *setting.aliases))
    return [*remove_users(remove_options(stored, names), list_users(added)), *added]
