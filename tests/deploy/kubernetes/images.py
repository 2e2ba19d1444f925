"""Builds the images of the pods with Docker, because the sandbox can reach no registry."""

import io
import os
import subprocess
from pathlib import Path

from tests.support.tools import require_library, skip_or_fail

IMAGE = "hashslot"
PAUSE_IMAGE = "hashslot-test-pause"
"""The image of the idle container that holds a pod's namespaces."""


def save_images(archive: Path) -> None:
    """Build `IMAGE` and `PAUSE_IMAGE`, and write them to the tar file `archive`."""
    require_library("docker", "testcontainers")
    from tests.support.containers.engine import MissingTool, build_image, ensure_bases, running_engine

    try:
        with running_engine() as engine:
            base = ensure_bases(engine)
            assert build_image(engine) == IMAGE
            dockerfile = f'FROM {base}\nENTRYPOINT ["sleep", "infinity"]\n'
            engine.client.images.build(fileobj=io.BytesIO(dockerfile.encode()), tag=PAUSE_IMAGE, rm=True)
            command = ["docker", "save", f"--output={archive}", f"{IMAGE}:latest", f"{PAUSE_IMAGE}:latest"]
            subprocess.run(command, env=os.environ | engine.variables, check=True)
            engine.client.images.remove(PAUSE_IMAGE)
    except MissingTool as error:
        skip_or_fail(str(error))
