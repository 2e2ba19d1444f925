"""The hash tag rules that a user gives to `plan`, the lab or an experiment. No I/O."""

from collections.abc import Iterable

from hashslot.formats.tag_rules import TagRules
from hashslot.plan.records import PlanError


def compile_tags(rules: Iterable[str]) -> TagRules:
    """Return the compiled `rules`. Raises: PlanError if one is invalid."""
    try:
        return TagRules(rules)
    except ValueError as error:
        raise PlanError(str(error)) from None
