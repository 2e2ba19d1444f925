"""Generate the settings reference: `docs/settings.md` and the output of `hashslot node --help-settings`.

`python -m deploy.manual` writes the page.
"""

import re
import textwrap
from pathlib import Path

from hashslot.node.settings.config import BY_NAME
from hashslot.node.settings.descriptions import NO_EFFECT, SUPPORTED, UNSUPPORTED
from hashslot.node.settings.setting_types import AnySetting, Choice

PAGE = Path(__file__).resolve().parents[2] / "docs" / "settings.md"

_INTRODUCTION = """# Settings (redis.conf and CONFIG SET)

Give a setting in a configuration file, as an option such as `hashslot up --maxmemory 100mb`, or with CONFIG SET. hashslot
recognizes the settings of Redis up to 8.12, of the modules of Redis 8.8, and of Valkey up to 9.2.
`hashslot node --help-settings` also prints each one's type and range.

CONFIG SET cannot change a setting that is marked †, and changes one marked ‡ only if `enable-protected-configs` allows it.

<!-- made by: python -m deploy.manual -->
"""

_TUNING = re.compile(
    r"(bf|cf|ts|hash|hll|list|set|zset|stream|lfu|lazyfree|syslog|commandlog|slowlog|latency|auto-aof|cluster-announce)-.*"
    r"|repl(ica)?-(announce|backlog|diskless|disable|ping).*|search-(?!ties).*|tcp-.*|unixsocket.*"
)
"""The settings that the page only names, because they mean what the documentation of Redis or Valkey says."""

_TUNING_SECTION = """
## Further settings of Redis and Valkey

These are supported too, and `--help-settings` describes them. Their defaults are in parentheses.
"""

_NO_EFFECT_SECTION = """
## Settings without effect

These are accepted, but control nothing. CONFIG GET shows them, some only by their exact name. Startup lists those that you
changed, and `--help-settings` gives the reasons. `rdma-bind` and `rdma-port` accept only their defaults.
"""

_UNSUPPORTED_SECTION = """
## Unsupported settings

Any value but the default stops startup, and CONFIG SET rejects it.
"""

_CLOSING_SECTIONS = """
## Other directives

- `include PATH` reads another file at this point. The wildcards `*` and `?` can select several files.
- `rename-command NAME OTHER` renames a command for clients, or disables it if `OTHER` is `""`. Replicas and the AOF receive
  the original name. To replicate Redis or Valkey, or to load its AOF, give the node the same lines.
- `user NAME RULE ...` defines an ACL user ([security.md](security.md)).
- `loadmodule PATH ARGUMENT ...` is accepted for the built-in JSON, search, time series and Bloom modules. Its arguments act
  as settings on that line, and unknown ones are logged. Other modules are rejected, but `hashslot up --include` and the
  fixtures skip RedisGears.
- `sentinel` and `--sentinel` are rejected: Sentinel is not supported.
- The obsolete `list-max-ziplist-entries`, `list-max-ziplist-value` and `lua-replicate-commands` are ignored in files.

## Differences from Redis 7.2

- `bind` defaults to `127.0.0.1 -::1` instead of all addresses, and `repl-diskless-sync-delay` to 0 instead of 5.
- Settings that only Valkey has, such as `hide-user-data-from-log` and `rdb-version-check`, have Valkey's defaults. Settings
  that both have use Redis's defaults.
- A size above 2^64-1 is rejected, as in Valkey 9, instead of being clamped. So is a `maxmemory-clients` above 2^63-1.
- An `include` cycle is rejected.
"""


def _format_mutability(setting: AnySetting) -> str:
    """Return when `setting` can be changed, for the documentation: "at start", "protected" or "any time"."""
    if setting.immutable:
        return "at start"
    return "protected" if setting.protected else "any time"


def _format_names(setting: AnySetting) -> str:
    """Return the name and the aliases of `setting` as Markdown."""
    return ", ".join(f"`{name}`" for name in (setting.name, *setting.aliases))


def _format_marked_names(setting: AnySetting) -> str:
    """Return the names of `setting`, marked if CONFIG SET cannot always change it."""
    mark = "†" if setting.immutable else "‡" if setting.protected else ""
    return _format_names(setting) + mark


def _format_row(setting: AnySetting, description: str) -> str:
    """Return the Markdown table row for `setting`. It lists the setting's choices, unless `description` quotes them all."""
    default = "" if setting.name == "dir" else setting.format(setting.default)
    if isinstance(setting, Choice) and not all(f"`{choice}`" in description for choice in setting.choices):
        description += f" Takes {setting.describe_type()}."
    return f"| {_format_marked_names(setting)} | {default and f'`{default}`'} | {description} |"


def _format_with_default(setting: AnySetting) -> str:
    """Return the names of `setting` with its mark and its default, if that is not empty."""
    default = setting.format(setting.default)
    return _format_marked_names(setting) + (f" ({default})" if default else "")


def render_page() -> str:
    """Return the Markdown source of `docs/settings.md`."""
    tuning = sorted(filter(_TUNING.fullmatch, SUPPORTED))
    lines = [
        _INTRODUCTION,
        "## Supported settings\n",
        "| Name | Default | Description |\n|---|---|---|",
        *(_format_row(BY_NAME[name], description) for name, description in sorted(SUPPORTED.items()) if name not in tuning),
        _TUNING_SECTION,
        textwrap.fill(", ".join(_format_with_default(BY_NAME[name]) for name in tuning), 125, break_on_hyphens=False),
        _NO_EFFECT_SECTION,
        textwrap.fill(", ".join(_format_names(BY_NAME[name]) for name in sorted(NO_EFFECT)), 125, break_on_hyphens=False),
        _UNSUPPORTED_SECTION,
        *(f"- {_format_names(BY_NAME[name])}: {reason}." for name, reason in sorted(UNSUPPORTED.items())),
        _CLOSING_SECTIONS,
    ]
    return "\n".join(lines)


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
        "Accepted without effect:",
        *(f"  {name:<42} {description}" for name, description in sorted(NO_EFFECT.items())),
    ]
    lines += [
        "",
        "Unsupported, rejected unless set to the default:",
        *(f"  {name:<42} {description}." for name, description in sorted(UNSUPPORTED.items())),
    ]
    return "\n".join(lines)
