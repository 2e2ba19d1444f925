"""Session fixtures for the container tests: a Docker engine and the hashslot image."""

from collections.abc import Iterator
from io import BytesIO

import pytest
import redis

from tests.support.tools import skip_or_fail


@pytest.fixture(scope="session")
def engine() -> Iterator[object]:
    """A Docker engine, with the environment set so that Docker's own clients use it too."""
    from tests.support.containers.engine import MissingTool, running_engine

    try:
        with running_engine() as found, pytest.MonkeyPatch.context() as environment:
            for name, value in found.variables.items():
                environment.setenv(name, value)
            environment.setenv("TESTCONTAINERS_RYUK_DISABLED", "true")  # Its image would have to be pulled.
            yield found
    except MissingTool as error:
        skip_or_fail(str(error))


@pytest.fixture(scope="session")
def base(engine: object) -> str:
    """The name of the Dockerfile's base image, which is made available in the engine."""
    from tests.support.containers.engine import Engine, MissingTool, ensure_bases

    assert isinstance(engine, Engine)
    try:
        return ensure_bases(engine)
    except MissingTool as error:
        skip_or_fail(str(error))


@pytest.fixture(scope="session")
def image(engine: object, base: str) -> str:
    """The name of the hashslot image, built with the documented command."""
    from tests.support.containers.engine import Engine, build_image

    assert isinstance(engine, Engine)
    return build_image(engine)


@pytest.fixture(scope="session")
def server_image(engine: object, image: str) -> str:
    """The name of the image of one server, built with the documented command."""
    from tests.support.containers.engine import Engine, build_image

    assert isinstance(engine, Engine)
    return build_image(engine, "server-image")


@pytest.fixture(scope="session")
def client_image(engine: object, base: str) -> str:
    """An image with nothing but redis-py, like an application's."""
    from tests.support.containers.engine import Engine

    assert isinstance(engine, Engine)
    install = f"python3 -m venv /client && /client/bin/pip install --no-cache-dir redis=={redis.__version__}"
    recipe = BytesIO(f"FROM {base}\nRUN {install}\n".encode())
    image, _ = engine.client.images.build(fileobj=recipe, tag="hashslot-test-client", rm=True)
    return str(image.id)
