"""A pytest plugin for the generated projects, which writes what happened to each cell's test as lines of JSON.

It runs with the measured checkout, so it imports nothing from this one.
"""

import json
from pathlib import Path

import hashslot

RECORDS_FILE = "records.jsonl"


def _write_record(test_id, **fields):
    with Path(__file__).with_name(RECORDS_FILE).open("a", encoding="utf-8") as file:
        print(json.dumps({"cell": test_id.partition("/")[0], **fields}), file=file)


def pytest_report_header():
    return f"measured: {Path(hashslot.__file__).parent}"


def pytest_runtest_logreport(report):
    if report.failed and hasattr(report, "hashslot_exploration"):
        _write_record(report.nodeid, is_red=True)
    elif report.failed:
        _write_record(report.nodeid, error=f"The test's {report.when} failed, and not because of a fault.")
    elif report.when == "teardown":
        _write_record(report.nodeid, has_ended=True)


def pytest_sessionfinish(session):
    # With a budget, the reports of passed tests lack their explorations. The suite's plugin has all of them.
    for plugin in session.config.pluginmanager.get_plugins():
        if type(plugin).__name__ == "ExploredSuite":
            for test_id, exploration in plugin.outcomes.items():
                _write_record(test_id, exploration=exploration)
