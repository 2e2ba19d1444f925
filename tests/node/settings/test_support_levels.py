"""Every setting is supported, has no effect, or is rejected as unsupported."""

import io
import re

import pytest

from hashslot.node.runtime.configuration import read_config
from hashslot.node.settings.config import BY_NAME, SETTINGS, Config, ConfigError, list_ineffective_settings
from hashslot.node.settings.config_file import ConfigFileError
from hashslot.node.settings.descriptions import NO_EFFECT, SUPPORTED, UNSUPPORTED
from hashslot.node.settings.document import PAGE
from hashslot.node.settings.setting_types import AnySetting, Bool, Choice, Int
from hashslot.node.settings.unsupported import watch_unsupported_settings

SPECIAL = {"latency-tracking-info-percentiles": "50", "oom-score-adj-values": "1 2 3", "proc-title-template": "{title} x"}
ONE_VALUE = {"rdma-bind", "rdma-port", "locale-collate"}
"""Settings that accept only their default, or values that mean the same."""


def pick_non_default_value(setting: AnySetting) -> str:
    """Return a valid value for `setting` that differs from its default."""
    if setting.name in SPECIAL:
        return SPECIAL[setting.name]
    if isinstance(setting, Bool):
        return "no" if setting.default else "yes"
    if isinstance(setting, Choice):
        return next(word for word in setting.choices if word != setting.default)
    if isinstance(setting, Int):
        return str(setting.default + (1 if setting.default < setting.high else -1))
    return "something"


def test_each_setting_has_exactly_one_support_level() -> None:
    kinds = (SUPPORTED.keys(), NO_EFFECT.keys(), UNSUPPORTED.keys())
    assert sorted(name for kind in kinds for name in kind) == sorted(setting.name for setting in SETTINGS)
    descriptions = [*SUPPORTED.values(), *NO_EFFECT.values(), *(f"{reason}." for reason in UNSUPPORTED.values())]
    assert all(description.endswith(".") and "|" not in description for description in descriptions)


def test_exactly_the_supported_settings_are_used_by_the_code() -> None:
    """A setting that gets implemented must move to `SUPPORTED`."""
    root = PAGE.parent.parent
    files = [path for layer in ("node", "cluster") for kind in ("py", "pxi") for path in (root / layer).rglob(f"*.{kind}")]
    searched = [path for path in files if path.parent.name != "settings" or path.name in ("config.py", "config_file.py")]
    code = "\n".join(path.read_text(encoding="utf-8") for path in searched)
    words = set(re.findall(r"[\w-]+", code)) | {"shutdown-on-sigint"}  # Built from the signal's name.
    assert {name for name in SUPPORTED if not words & {name, BY_NAME[name].attribute}} == set()
    read = set(re.findall(r"config\.(\w+)", code))
    only_reported = {"hz"}  # INFO shows it.
    assert {name for name in NO_EFFECT if BY_NAME[name].attribute in read} == only_reported


@pytest.mark.parametrize("name", sorted(NO_EFFECT.keys() - ONE_VALUE))
def test_setting_without_effect_is_accepted_and_listed(name: str) -> None:
    value = pick_non_default_value(BY_NAME[name])
    assert list_ineffective_settings(read_config([f"--{name}", value])) == [name]
    assert list_ineffective_settings(read_config([f"--{name}", BY_NAME[name].format(BY_NAME[name].default)])) == []


@pytest.mark.parametrize("name", sorted(UNSUPPORTED))
def test_unsupported_setting_stops_startup(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error names the line and the reason. The default value is accepted, and the last line for a setting counts."""
    setting = BY_NAME[name]
    value, default = pick_non_default_value(setting), setting.format(setting.default)

    def start(text: str, *options: str) -> Config:
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(text.encode())))
        return read_config([*options, "-"])

    with pytest.raises(ConfigFileError) as refused:
        start(f"timeout 3\n{name} {value}\nhz 10\n")
    assert f"at line 2\n>>> '{name} {value}'\n{UNSUPPORTED[name]}" in str(refused.value)
    assert start(f"{name} '{default}'\n").get(name) == setting.default
    assert start(f"{name} {value}\n", f"--{name}", default).get(name) == setting.default
    with pytest.raises(ConfigFileError, match=re.escape(UNSUPPORTED[name])):
        start(f"{name} '{default}'\n", f"--{name}", value)


@pytest.mark.parametrize("name", sorted(name for name in UNSUPPORTED if not BY_NAME[name].immutable))
def test_config_set_rejects_unsupported_setting(name: str) -> None:
    config = Config()
    watch_unsupported_settings(config)
    with pytest.raises(ConfigError, match=re.escape(UNSUPPORTED[name])):
        config.set_many({name: pick_non_default_value(BY_NAME[name])})
    config.set_many({name: BY_NAME[name].format(BY_NAME[name].default)})


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("user default on nopass sanitize-payload ~* &* +@all", ""),
        ("user alice on >secret ~a* (+get ~b) +@read", ""),
        ("user 'bob on >secret ~* +@all'", ""),
        ("user alice on +@nothing", "Error in user declaration 'alice': Unknown command or category name in ACL"),
        ("user alice on (+get ~b", "Error in user declaration 'alice': Unmatched parenthesis"),
        ('user "al ice" on', "the name contains a space"),
        ("user alice on --user alice off", "A user can only be defined once"),
        ("user alice on --aclfile users.acl", "use only one of the two"),
        ("loadmodule /usr/lib/redis/modules/rejson.so", ""),
        ("loadmodule ./modules/redisbloom/redisbloom.so", ""),
        ("loadmodule /usr/lib/redis/modules/redisearch.so", ""),
        ("loadmodule /usr/lib/redis/modules/redistimeseries.so", ""),
        ("loadmodule /usr/lib/redis/modules/redisgears.so", "Loadable modules are not supported"),
    ],
)
def test_directives_are_accepted_or_rejected_with_a_reason(line: str, reason: str) -> None:
    options = [f"--{one}" for one in line.split(" --")]
    if not reason:
        read_config(options)
        return
    with pytest.raises(ConfigFileError, match=re.escape(reason)):
        read_config(options)


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ("--sync-eligible yes", "needs cluster-enabled yes"),
        ("--min-sync-replicas 1", "needs cluster-enabled yes"),
        ("--cluster-enabled yes --min-sync-replicas 1", "min-sync-replicas must be 0"),
        ("--cluster-enabled yes --sync-eligible yes --min-sync-replicas 1 --target-sync-replicas 0", "must be 0"),
    ],
)
def test_copies_that_would_not_be_kept_stop_startup(options: str, reason: str) -> None:
    with pytest.raises(ConfigFileError, match=reason):
        read_config(options.split())


def test_config_set_cannot_turn_synchronous_replication_off_under_a_minimum() -> None:
    config = read_config(["--min-sync-replicas", "1", "--sync-eligible", "yes", "--cluster-enabled", "yes"])
    watch_unsupported_settings(config)
    with pytest.raises(ConfigError, match="min-sync-replicas must be 0"):
        config.set_many({"sync-eligible": "no"})
    config.set_many({"sync-eligible": "no", "min-sync-replicas": "0"})
