"""Rewrite the generated pages of the manual: `python -m deploy.manual`. Performs I/O: writes those files."""

from deploy.manual.pages import GENERATED_PAGES

for path, render in GENERATED_PAGES.items():
    path.write_text(render(), encoding="utf-8")
