"""How the image's health check treats a node that is getting its data, and what it imports."""

import shutil
import subprocess
import sys

import pytest

from deploy import healthcheck
from tests.support.fakes.waiting_clock import WaitingClock
from tests.support.tools import ROOT

USABLE = "cluster_state:ok\r\nrole:master\r\n"
LOADING = "cluster_state:fail\r\nrole:master\r\nloading:1\r\n"
DOWN = "cluster_state:fail\r\nrole:master\r\n"


def syncing(read_bytes):
    return f"cluster_state:ok\r\nrole:slave\r\nmaster_link_status:down\r\nmaster_sync_read_bytes:{read_bytes}\r\n"


@pytest.mark.parametrize(
    ("option", "uptime_s", "get_status", "passes", "duration_s"),
    [
        ("--wait-at-start", 5, lambda now_s: LOADING if now_s < 900 else DOWN if now_s < 930 else USABLE, True, 930),
        ("--wait-at-start", 5, lambda now_s: syncing(int(now_s) + 1) if now_s < 900 else USABLE, True, 900),
        ("--wait-at-start", 5, lambda now_s: LOADING if now_s < 900 else DOWN, False, 960),
        ("--wait-at-start", 5, lambda now_s: syncing(int(now_s) % 10 + 1), False, 70),  # The sync keeps failing.
        ("--wait-at-start", 5, lambda now_s: DOWN, False, 0),
        ("--wait-at-start", 500, lambda now_s: LOADING, False, 0),  # Otherwise it would count as healthy meanwhile.
        ("--wait", 500, lambda now_s: LOADING if now_s < 900 else USABLE, True, 900),
        ("", 5, lambda now_s: LOADING, False, 0),
    ],
)
def test_check_waits_only_while_the_node_gets_its_data(option, uptime_s, get_status, passes, duration_s, monkeypatch):
    clock = WaitingClock(monkeypatch)
    monkeypatch.setattr(healthcheck, "become_record_owner", lambda: None)
    monkeypatch.setattr(healthcheck, "read_recorded_target", lambda: {"port": "1"})
    monkeypatch.setattr(healthcheck, "fetch_status", lambda _: f"uptime_in_seconds:{uptime_s}\r\n{get_status(clock.now_s)}")
    monkeypatch.setattr(sys, "argv", ["healthcheck.py", option])
    monkeypatch.setattr(sys, "exit", (exits := []).append)
    healthcheck.main()
    assert exits == ([] if passes else [1]) and clock.now_s == pytest.approx(duration_s, abs=3)


@pytest.mark.real
def test_script_finds_the_package_as_in_the_image_and_imports_little_of_it(tmp_path):
    packages = tmp_path / f"lib/python3.{sys.version_info.minor}/site-packages"
    packages.mkdir(parents=True)
    (packages / "hashslot").symlink_to(ROOT / "hashslot")
    script = shutil.copy(ROOT / "deploy/healthcheck.py", tmp_path)
    program = "import runpy, sys; runpy.run_path(sys.argv[1]); print(*[name for name in sys.modules if 'hashslot' in name])"
    output = subprocess.check_output([sys.executable, "-IS", "-c", program, script], text=True)
    assert sorted(output.split()) == ["hashslot", "hashslot.health", "hashslot.health.phases"]
