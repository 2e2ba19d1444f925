"""Session fixtures for the container tests: a Docker engine and the hashslot image."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import NoReturn

import pytest

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "containers.md").read_text(encoding="utf-8")
IN_CI = os.environ.get("CI") == "true"


def page_commands(mark: str, page: str = PAGE) -> list[list[str]]:
    """Return the argument lists of the commands under the marker `mark` in `page`, by default docs/containers.md."""
    found = re.search(rf"<!-- command: {mark} -->\n```sh\n(.*?)\n```", page, re.DOTALL)
    assert found is not None
    return [shlex.split(line) for line in found[1].splitlines()]


def skip_or_fail(reason: str) -> NoReturn:
    """Skip the test because a tool is missing, or fail it in CI."""
    if IN_CI:
        pytest.fail(reason, pytrace=False)
    pytest.skip(reason)


@pytest.fixture(scope="session")
def engine() -> Iterator[object]:
    """A Docker engine, with the environment set so that Docker's own clients use it too."""
    from tests.containers.engine import MissingTool, running_engine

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
    from tests.containers.engine import Engine, MissingTool, ensure_bases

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
