"""Session fixtures for the container tests: a Docker engine and the hashslot image."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from tests.deploy.containers.documented_commands import page_commands
from tests.support.tools import ROOT, skip_or_fail


@pytest.fixture(scope="session")
def engine() -> Iterator[object]:
    """A Docker engine, with the environment set so that Docker's own clients use it too."""
    from tests.deploy.containers.engine import MissingTool, running_engine

    try:
        with running_engine() as found, pytest.MonkeyPatch.context() as environment:
            if found.url:
                environment.setenv("DOCKER_HOST", found.url)
            # Use the classic builder everywhere, so that each image is built once. BuildKit needs buildx, which Debian
            # lacks.
            environment.setenv("DOCKER_BUILDKIT", "0")
            environment.setenv("TESTCONTAINERS_RYUK_DISABLED", "true")  # Its image would have to be pulled.
            yield found
    except MissingTool as error:
        skip_or_fail(str(error))


@pytest.fixture(scope="session")
def base(engine: object) -> str:
    """The name of the Dockerfile's base image, which is made available in the engine."""
    from tests.deploy.containers.engine import Engine, MissingTool, ensure_bases

    assert isinstance(engine, Engine)
    try:
        return ensure_bases(engine)
    except MissingTool as error:
        skip_or_fail(str(error))


@pytest.fixture(scope="session")
def image(base: str) -> str:
    """The name of the hashslot image, built with the documented command."""
    built = subprocess.run(page_commands("image")[0], cwd=ROOT, capture_output=True, text=True, timeout=500, check=False)
    assert built.returncode == 0, built.stdout + built.stderr
    return "hashslot"
