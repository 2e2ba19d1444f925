"""The number of usable CPUs respects the affinity mask and the quotas of cgroups."""

import os

import pytest

from hashslot.node.base.cpu_affinity import count_usable_cpus

V1 = "5:memory:/docker/x\n4:cpu,cpuacct:/docker/x\n3:cpuset:/docker/x\n"


@pytest.mark.parametrize(
    ("membership", "files", "expected"),
    [
        pytest.param(None, {}, 8, id="no cgroups"),
        pytest.param("0::/\n", {"cpu.max": "max 100000\n"}, 8, id="no quota"),
        pytest.param("0::/\n", {"cpu.max": "200000 100000\n"}, 2, id="container"),
        pytest.param("0::/\n", {"cpu.max": "10000 100000\n"}, 1, id="part of a CPU"),
        pytest.param("0::/\n", {"cpu.max": "250000 100000\n"}, 3, id="rounded up"),
        pytest.param("0::/\n", {"cpu.max": "3200000 100000\n"}, 8, id="affinity is lower"),
        pytest.param("0::/\n", {"cpu.max": ""}, 8, id="empty file"),
        pytest.param("0::/a/b\n", {"a/b/cpu.max": "400000 100000", "a/cpu.max": "300000 100000"}, 3, id="parent is lower"),
        pytest.param("0::/a\n", {"b/cpu.max": "100000 100000"}, 8, id="another group"),
        pytest.param(
            V1, {"cpu,cpuacct/cpu.cfs_quota_us": "100000\n", "cpu,cpuacct/cpu.cfs_period_us": "50000\n"}, 2, id="v1"
        ),
        pytest.param(
            V1, {"cpu,cpuacct/cpu.cfs_quota_us": "-1\n", "cpu,cpuacct/cpu.cfs_period_us": "50000\n"}, 8, id="v1 off"
        ),
    ],
)
def test_cpu_count_is_limited_by_the_quota(tmp_path, monkeypatch, membership, files, expected):
    monkeypatch.setattr(os, "cpu_count", lambda: 64)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _pid: set(range(8)), raising=False)
    contents = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in (contents | ({"proc/self/cgroup": membership} if membership else {})).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert count_usable_cpus(tmp_path) == expected


def test_cpu_count_without_affinity_masks_is_the_machines(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "cpu_count", lambda: 64)
    monkeypatch.delattr(os, "sched_getaffinity", raising=False)
    assert count_usable_cpus(tmp_path) == 64
