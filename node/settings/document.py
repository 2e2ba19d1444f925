"""Generate the settings reference: `docs/settings.md` and the output of `hashslot node --help-settings`.

Run `python -m hashslot.node.settings.document` in the repository's root to regenerate the page. Performs I/O: writes
that file.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from hashslot.node.settings.config import BY_NAME
from hashslot.node.settings.descriptions import NO_EFFECT, SUPPORTED, UNSUPPORTED
from hashslot.node.settings.setting_types import AnySetting

PAGE = Path(__file__).resolve().parents[2] / "docs" / "settings.md"

_INTRODUCTION = """# Settings

Every setting name of Redis 7.2 and 8.2 and of Valkey 8 and 9 is known, in a file, on the command line and by CONFIG SET, and
is shown by CONFIG GET. It works, has no effect here, or is refused since it is not there yet: three tables. This page is
made from the declarations: `python -m hashslot.node.settings.document`.

*When*: `any time` can be set by CONFIG SET; `at start` only in a file or on the command line; `protected` by CONFIG SET
if `enable-protected-configs` allows it. *Hidden* settings are shown by their exact name only.
"""

_NO_EFFECT_SECTION = """
## Without effect

There is nothing here that these could change. They are accepted and shown; when a node starts, its log names those that
were set to something else than their default.
"""

_UNSUPPORTED_SECTION = """
## Not there yet

These guard something or keep data, and somebody may rely on that. With any value but the default a node does not start, and
says which line it is; CONFIG SET refuses it.
"""

_CLOSING_SECTIONS = """
## Lines that are no settings

- `include PATH`: reads another file here; `*` and `?` stand for several.
- `rename-command NAME OTHER`: clients know the command by the other name only, or with `""` not at all. Replicas are told
  the usual one.
- `user NAME RULE ...`: a user and what it may do ([access.md](access.md)).
- `loadmodule PATH`: accepted for the modules of JSON and the probabilistic types, whose commands are built in. Others are
  refused.

## Accepted in files and ignored

Names that Redis itself no longer knows: `list-max-ziplist-entries`, `list-max-ziplist-value`, `lua-replicate-commands`.

## Differences from Redis 7.2

- `bind` is `127.0.0.1 -::1` by default, not every address.
- `hide-user-data-from-log`, `rdb-version-check` and others of Valkey have Valkey's defaults; a setting that both have
  has Redis's.
- A size above 2^64-1 is refused (as in Valkey 9), not cut down to it; `maxmemory-clients` above 2^63-1 likewise.
- An `include` that leads back to itself is refused.
"""


def _format_mutability(setting: AnySetting) -> str:
    """Return the text of the column that says when `setting` can be changed."""
    if setting.immutable:
        return "at start"
    return "protected" if setting.protected else "any time"


def _format_row(setting: AnySetting, description: str) -> str:
    """Return the Markdown table row for `setting`."""
    default = "" if setting.name == "dir" else setting.format(setting.default)
    names = f"`{setting.name}`" + "".join(f", `{alias}`" for alias in setting.aliases)
    hidden = " (hidden)" if setting.hidden else ""
    return f"| {names}{hidden} | {setting.describe_type()} | {f'`{default}`' if default else ''} | {_format_mutability(setting)} | {description} |"


def _format_table(descriptions: Mapping[str, str], heading: str) -> list[str]:
    """Return the lines of a Markdown table of the settings in `descriptions`. `heading` titles its last column."""
    head = f"| name | value | default | when | {heading} |\n| --- | --- | --- | --- | --- |"
    return [
        head,
        *(
            _format_row(BY_NAME[name], f"{description.removesuffix('.')}.")
            for name, description in sorted(descriptions.items())
        ),
    ]


def render_page() -> str:
    """Return the Markdown source of `docs/settings.md`."""
    lines = [
        _INTRODUCTION,
        "## With an effect\n",
        *_format_table(SUPPORTED, "what it does"),
        _NO_EFFECT_SECTION,
        *_format_table(NO_EFFECT, "why"),
    ]
    return "\n".join([*lines, _UNSUPPORTED_SECTION, *_format_table(UNSUPPORTED, "what to do"), _CLOSING_SECTIONS])


def render_help_text() -> str:
    """Return the output of `hashslot node --help-settings`."""
    lines = ["Settings:"]
    for name, description in sorted(SUPPORTED.items()):
        setting = BY_NAME[name]
        default = setting.format(setting.default) or "(empty)"
        lines.append(
            f"{name:<44} {_format_mutability(setting):<10} {setting.describe_type()}; default: {default}\n    {description}"
        )
    lines += [
        "",
        "Accepted, without effect here:",
        *(f"  {name:<42} {description}" for name, description in sorted(NO_EFFECT.items())),
    ]
    lines += [
        "",
        "Not there yet, refused when set:",
        *(f"  {name:<42} {description}." for name, description in sorted(UNSUPPORTED.items())),
    ]
    return "\n".join(lines)


if __name__ == "__main__":
    PAGE.write_text(render_page(), encoding="utf-8")
