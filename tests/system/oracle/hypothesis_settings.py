"""Hypothesis settings for generated sequences: a fixed number of examples from this run's seed, and no example database."""

from collections.abc import Callable
from typing import Any

from hypothesis import HealthCheck, Phase, seed, settings

from tests.support.oracle.oracle import EXAMPLES, SEED


def seeded_settings[Test: Callable[..., Any]](examples: int = EXAMPLES, *, shrink: bool = True) -> Callable[[Test], Test]:
    """Return a decorator that applies these settings; put it above `@given`. `shrink` enables minimizing a failure."""
    limits = settings(
        max_examples=examples,
        deadline=None,
        database=None,
        phases=[Phase.generate, Phase.shrink] if shrink else [Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    return lambda test: seed(SEED)(limits(test))
