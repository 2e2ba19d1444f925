"""The fixtures reproduce known bugs of clients, with the affected releases. Outside CI, HASHSLOT_APPS=all installs those."""

from pathlib import Path

import pytest

from tests.system.applications.old_clients import run_with_release

pytestmark = pytest.mark.real

RELEASES = {
    "show_forgotten_endpoint": "redis==5.2.1",
    "show_stall_on_a_dead_connection": "redis==5.2.1",
    "show_timeout_of_a_steady_reply": "redis==4.6.0",
    "show_slot_that_stays_uncovered": "redis==5.2.1",
    "show_error_of_a_loading_replica": "redis-py-cluster==2.1.3",
}


@pytest.mark.parametrize("function", RELEASES)
def test_bug_and_its_remedy_show(function: str) -> None:
    result = run_with_release(RELEASES[function], str(Path(__file__).parent / "python" / "client_bugs.py"), function)
    assert result.returncode == 0, result.stderr
