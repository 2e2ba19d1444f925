"""The fixture that plays plans."""

from collections.abc import Iterator

import pytest

from tests.system.generated.runner import Runner


@pytest.fixture(scope="module")
def runner() -> Iterator[Runner]:
    with Runner() as started:
        yield started
