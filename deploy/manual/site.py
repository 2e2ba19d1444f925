"""Build the manual's site in site/: `python -m deploy.manual.site`. Performs I/O: files, and runs Zensical.

Zensical reads one directory, so it gets a copy of docs/ that also has the README and the other pages outside docs/.
Links in the Markdown files are relative to the repository, so that they work there, and are adapted in the copy. A link to
a source file has no target on the site, and becomes plain text.
"""

import posixpath
import re
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

_ROOT = Path(__file__).resolve().parents[2]
_OUTSIDE_PAGES = {
    "README.md": "overview.md",
    "CHANGELOG.md": "changelog.md",
    "ARCHITECTURE.md": "internals/architecture.md",
    "CONTRIBUTING.md": "internals/contributing.md",
    "deploy/README.md": "internals/packaging.md",
}
"""The path on the site for each page outside docs/."""
_NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n"
"""The front matter of the pages for contributors. Zensical cannot rank them lower, so they would hide the guides."""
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


def copy_pages(directory: Path) -> None:
    """Create `directory` with all pages and images of the site."""
    shutil.copytree(_ROOT / "docs", directory)
    for path, site_path in _OUTSIDE_PAGES.items():
        shutil.copy(_ROOT / path, directory / site_path)
    for page in directory.rglob("*.md"):
        site_path = page.relative_to(directory).as_posix()
        front_matter = _NOT_SEARCHED if site_path.startswith("internals/") else ""
        page.write_text(front_matter + convert_links(page.read_text(encoding="utf-8"), site_path), encoding="utf-8")


def build_site(destination: Path) -> bool:
    """Replace the directory `destination` with the site. Return False, and leave it, if Zensical reports a problem."""
    with TemporaryDirectory() as project:
        copy_pages(Path(project, "docs"))
        shutil.copy(_ROOT / "mkdocs.yml", project)
        if subprocess.call([sys.executable, "-m", "zensical", "build", "--strict"], cwd=project):
            return False
        shutil.rmtree(destination, ignore_errors=True)
        shutil.copytree(Path(project, "site"), destination)
    return True


if __name__ == "__main__":
    sys.exit(0 if build_site(_ROOT / "site") else 1)
