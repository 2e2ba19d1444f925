"""The commands that the manual shows for containers."""

import re
import shlex

from tests.support.tools import ROOT

PAGE = (ROOT / "docs" / "containers.md").read_text(encoding="utf-8")


def page_commands(mark: str, page: str = PAGE) -> list[list[str]]:
    """Return the argument lists of the commands under the marker `mark` in `page`, by default docs/containers.md."""
    found = re.search(rf"<!-- command: {mark} -->\n```sh\n(.*?)\n```", page, re.DOTALL)
    assert found is not None
    return [shlex.split(line) for line in found[1].splitlines()]
