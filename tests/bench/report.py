"""`python -m tests.bench report`: measure the sections of `report_sections.py`, and write their tables to the manual.

All tables come from one version on one platform, which the report's caption names. A complete run therefore removes the
old tables first, and a run of single sections is refused if the caption would be different.
"""

import os
import platform
import sys
import sysconfig
import time
import traceback
from collections.abc import Callable, Sequence
from pathlib import Path

from hashslot.node.base.files import write_atomically
from hashslot.node.base.version import HASHSLOT_VERSION
from tests.bench.comparison import MODES, BenchPlan, require
from tests.bench.quiet_machine import wait_until_quiet
from tests.bench.report_sections import REPORT, SECTIONS
from tests.bench.servers import OURS, PREVIOUS, describe_platform, read_version
from tests.support.processes.namespaces import missing_requirement
from tests.support.processes.servers import ServerProgram

CAPTION = "caption"
NOT_MEASURED = "This section has not been measured yet."
END_MARKER = "<!-- end of tables -->\n"


def split_page(page: Path, name: str) -> tuple[str, str, str]:
    """Return the text of `page` before, between and after the markers of the section `name`."""
    marker = f"<!-- tables of tests.bench report: {name} -->\n"
    before, _, rest = page.read_text(encoding="utf-8").partition(marker)
    tables, end, after = rest.partition(END_MARKER)
    require(end and "<!--" not in tables, f"{page} needs the line {marker.strip()}, and then {END_MARKER.strip()}")
    return before + marker, tables.strip(), end + after


def write_section(page: Path, name: str, text: str) -> None:
    before, _, after = split_page(page, name)
    write_atomically(page, f"{before}\n{text.strip()}\n\n{after}".encode(), keeps_mode=True)


def describe_python_build() -> str:
    """Return why this Python counts as optimized. Debian and its derivatives record no flag for that.

    Raises: BenchError for any other build, such as pyenv's default, which is much slower.
    """
    if "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or ""):
        return "built with `--enable-optimizations`"
    is_debian = sys.base_prefix == "/usr" and Path("/etc/debian_version").exists()
    require(is_debian, "this Python may not be optimized: use Debian's, or one built with --enable-optimizations")
    distribution = platform.freedesktop_os_release()["NAME"].removesuffix(" GNU/Linux")
    return f"{distribution}'s build"


def describe_conditions(kinds: Sequence[ServerProgram]) -> str:
    """Return the report's caption.

    Raises: BenchError if this machine or installation is not fit for the report.
    """
    require(not missing_requirement(), missing_requirement())
    versions = {kind.name: read_version(kind) for kind in kinds}
    require(
        versions.pop(OURS).endswith("engine native") and versions[PREVIOUS].endswith("engine native"),
        "a native engine is off: run deploy/build_native.py in both checkouts, and unset HASHSLOT_NATIVE",
    )
    others = ", ".join(f"{name} ({version})" for name, version in versions.items())
    return (
        f"All tables are from hashslot {HASHSLOT_VERSION} with the native engine, on {describe_platform()}"
        f" ({describe_python_build()}).\nThe other servers are {others}."
    )


def rewrite(names: Sequence[str], kinds: Sequence[ServerProgram], show_status: Callable[[str], None]) -> list[str]:
    """Measure and write the sections `names`, or all if there are none.

    Returns: the names of the sections that are left without figures, because of a failure or Ctrl-C.
    """
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # An installation has bytecode, which matters for startup.
    caption = describe_conditions(kinds)
    is_same_setup = split_page(REPORT, CAPTION)[1] == caption
    require(is_same_setup or not names, "the report is from another version or platform: name no section, to measure all")
    wait_until_quiet()
    names = list(dict.fromkeys(names or SECTIONS))
    failed = []
    for name in names:
        write_section(SECTIONS[name].page, name, NOT_MEASURED)
        if chart := SECTIONS[name].chart:
            chart.unlink(missing_ok=True)
    write_section(REPORT, CAPTION, caption)
    for number, name in enumerate(names, 1):
        section, began_s = SECTIONS[name], time.monotonic()
        show_status(name)
        try:
            wait_until_quiet()
            plan = BenchPlan(kinds, section.rounds, section.share, (), list(MODES), show_status)
            write_section(section.page, name, "\n".join(table.to_markdown() for table in section.measure(plan)))
        except KeyboardInterrupt:
            return [*failed, *names[names.index(name) :]]
        except Exception:  # One failure must not cost the rest of a long run.
            traceback.print_exc()
            failed.append(name)
        outcome = "FAILED" if name in failed else "written"
        print(f"{number}/{len(names)} {name}: {outcome} after {time.monotonic() - began_s:.0f} s", file=sys.stderr)
    return failed
