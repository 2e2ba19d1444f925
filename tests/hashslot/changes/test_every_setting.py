"""Every setting goes through `restart --setting`, `scale`, `down` and the original `up` line (`settings_trial.py`).

By default, a fixed sample is played. HASHSLOT_SETTINGS=all plays the whole table, and a list such as `save,hz` plays those
settings in every state. HASHSLOT_SETTINGS_SEED chooses other values, states and orders.

A restart takes seconds, so ordinary settings share one, in every state. Each delicate setting has its own restart, in one
state or a few. With HASHSLOT_SETTINGS_BISECT=1, a run that fails is repeated with fewer settings, to name the cause.
"""

import os
import random
from typing import NamedTuple

import pytest

from hashslot.node.settings.config import SETTINGS
from tests.hashslot.changes.setting_values import DELICATE_VALUES, LOGIN_VALUES, TLS_VALUES, choose_ordinary_values
from tests.hashslot.changes.settings_trial import STATES, SettingsTrial, format_as_reply

SELECTION = os.environ.get("HASHSLOT_SETTINGS", "")
SEED = int(os.environ.get("HASHSLOT_SETTINGS_SEED", "0"))
ORDINARY_VALUES = choose_ordinary_values(random.Random(SEED))
SAMPLE = {
    "plain": ["appendonly", "cluster-preferred-endpoint-type", "dbfilename"],
    "synchronous": ["requirepass"],
    "users": ["user"],
    "tls": ["tls-cert-file", "tls-ca-cert-file"],
    "full": ["maxmemory"],
}
"""The delicate settings that CI plays. Each state also gets a fifth of the ordinary ones."""
SPECIAL_STATES = {
    **dict.fromkeys(TLS_VALUES, ("tls",)),
    **dict.fromkeys(LOGIN_VALUES, ("plain", "synchronous", "users")),
    **dict.fromkeys(("appendonly", "save", "min-sync-replicas", "target-sync-replicas"), ("plain", "synchronous")),
    **dict.fromkeys(("maxmemory", "maxmemory-policy"), ("plain", "full")),
    "sync-eligible": ("users", "tls"),
}
"""The states in which a delicate setting is played, instead of a random one."""
RUNS_PER_STATE = 3


class Run(NamedTuple):
    """The settings that one cluster gets."""

    state: str
    names: list[str]


def plan_runs():
    generator = random.Random(SEED)
    ordinary = generator.sample(sorted(ORDINARY_VALUES), len(ORDINARY_VALUES))
    if not SELECTION:
        return [Run(state, ordinary[index :: len(STATES)] + SAMPLE[state]) for index, state in enumerate(STATES)]
    if SELECTION != "all":
        return [Run(state, SELECTION.split(",")) for state in STATES]
    delicate = generator.sample(sorted(DELICATE_VALUES), len(DELICATE_VALUES))
    states = {name: SPECIAL_STATES.get(name) or (generator.choice(STATES),) for name in delicate}
    runs = []
    for state in STATES:
        names = generator.sample(ordinary, len(ordinary)) + [name for name in delicate if state in states[name]]
        runs += [Run(state, names[index::RUNS_PER_STATE]) for index in range(RUNS_PER_STATE)]
    return runs


def play(run, directory):
    ordinary = {name: ORDINARY_VALUES[name] for name in run.names if name not in DELICATE_VALUES}
    trial = SettingsTrial(directory, run.state, list(ordinary))
    with trial.running():
        trial.change_together(ordinary)
        for name in run.names:
            if name in DELICATE_VALUES:
                trial.change(name, DELICATE_VALUES[name])
        trial.grow_and_reboot()
    return trial.refused


def narrow_down(run, make_directory):
    """Return the names of the failing `run`, halved for as long as one half fails alone."""
    middle = len(run.names) // 2
    for names in (run.names[middle:], run.names[:middle]) if middle else ():
        try:
            play(Run(run.state, names), make_directory())
        except Exception:
            return narrow_down(Run(run.state, names), make_directory)
    return run.names


def test_every_setting_has_a_valid_value_and_each_ordinary_one_is_not_the_default():
    assert {setting.name for setting in SETTINGS} <= ORDINARY_VALUES.keys() | DELICATE_VALUES.keys()
    ordinary = [setting for setting in SETTINGS if setting.name in ORDINARY_VALUES and setting.name != "rdma-port"]
    for setting in ordinary:
        format_as_reply(setting.name, ORDINARY_VALUES[setting.name])
        assert ORDINARY_VALUES[setting.name] != setting.format(setting.default)


@pytest.mark.real
@pytest.mark.filterwarnings("ignore:subprocess .* is still running")
@pytest.mark.parametrize("run", plan_runs(), ids=lambda run: run.state)
def test_change_is_refused_or_survives_scale_and_the_original_line(run, tmp_path, tmp_path_factory, monkeypatch):
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))
    # Without bytecode, every restarted node would compile all modules.
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
    # redis-py would read all of the system's authorities for each connection.
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)
    try:
        refused = play(run, tmp_path)
    except Exception as error:
        if os.environ.get("HASHSLOT_SETTINGS_BISECT"):
            names = narrow_down(run, lambda: tmp_path_factory.mktemp("half"))
            error.add_note(f"It also fails with HASHSLOT_SETTINGS={','.join(names)}")
        raise
    print(f"Refused: {' '.join(sorted(refused))}")
    assert len(run.names) < 20 or len(refused) < len(run.names) / 2, "a command that refuses everything proves nothing"
