"""Hooks for MkDocs, which add the repository's pages outside docs/ to the site, and adapt the links.

Links in the Markdown files are relative to the repository, so that they work there. A link to a source file has no target on
the site, and becomes plain text.
"""

from __future__ import annotations

import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

_ROOT = Path(__file__).resolve().parents[2]
_OUTSIDE_PAGES = {
    "README.md": "overview.md",
    "CHANGELOG.md": "changelog.md",
    "ARCHITECTURE.md": "internals/architecture.md",
    "CONTRIBUTING.md": "internals/contributing.md",
    "deploy/README.md": "internals/packaging.md",
}
"""The path on the site for each page outside docs/."""
_INTERNALS_BOOST = 0.2
_CODE_OR_LINK = re.compile(r"^```.*?^```$|\[(?P<text>[^\[\]]*)\]\((?P<path>[^)#:\s]+)(?P<anchor>#[^)]*)?\)", re.M | re.S)


def convert_links(markdown: str, site_path: str) -> str:
    """Return `markdown`, the page at `site_path`, with links that are relative to the site."""
    source = next((path for path, on_site in _OUTSIDE_PAGES.items() if on_site == site_path), f"docs/{site_path}")

    def convert(link: re.Match[str]) -> str:
        """Return the replacement for a link. A code block stays as it is."""
        if link["path"] is None:
            return link[0]
        target = posixpath.normpath(posixpath.join(posixpath.dirname(source), link["path"]))
        if target not in _OUTSIDE_PAGES and not target.startswith("docs/") and (_ROOT / target).exists():
            return link["text"]
        path = posixpath.relpath(_OUTSIDE_PAGES.get(target, target.removeprefix("docs/")), posixpath.dirname(site_path))
        return f"[{link['text']}]({path}{link['anchor'] or ''})"

    return _CODE_OR_LINK.sub(convert, markdown)


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the pages outside docs/."""
    for path, site_path in _OUTSIDE_PAGES.items():
        files.append(File.generated(config, site_path, abs_src_path=str(_ROOT / path)))
    return files


def on_page_markdown(markdown: str, page: Page, **_context: object) -> str:
    """Adapt the links of `page`, and rank it lower in searches if it is for contributors."""
    if page.file.src_uri.startswith("internals/"):
        page.meta["search"] = {"boost": _INTERNALS_BOOST}
    return convert_links(markdown, page.file.src_uri)
