"""The image's tags and the versions of what it contains."""

import json
import subprocess

import pytest
from packaging.utils import canonicalize_name

from hashslot.node.base.version import HASHSLOT_VERSION
from tests.support.tools import ROOT

pytestmark = pytest.mark.containers

LIST_VERSIONS = "import importlib.metadata as m, json; print(json.dumps({d.name: d.version for d in m.distributions()}))"


def run(*command: object) -> str:
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=500, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


def test_build_script_tags_the_image_with_its_version(image: str) -> None:
    tag = run(ROOT / "deploy" / "build_image", "hashslot-test").splitlines()[-1]
    try:
        assert tag == f"hashslot-test:{HASHSLOT_VERSION}"
        version = run("docker", "run", "--rm", tag, "--version")
        assert HASHSLOT_VERSION in version and version.endswith("engine=native")
        assert run("docker", "run", "--rm", f"{tag}-server", "printenv", "HASHSLOT_IMAGE") == "server"
    finally:
        run("docker", "rmi", "--no-prune", tag, f"{tag}-server", "hashslot-test:latest", "hashslot-test:server")


def test_every_dependency_has_its_pinned_version(image: str) -> None:
    lines = (ROOT / ".ci" / "constraints.txt").read_text(encoding="utf-8").splitlines()
    pins = [line.split("==") for line in lines if not line.startswith("#")]
    pinned = {canonicalize_name(name): version for name, version in pins}
    listing = json.loads(run("docker", "run", "--rm", "--entrypoint", "python3", image, "-c", LIST_VERSIONS))
    installed = {canonicalize_name(name): version for name, version in listing.items()}
    assert installed.pop("hashslot") == HASHSLOT_VERSION
    assert "lupa" in installed and installed == {name: pinned.get(name) for name in installed}
