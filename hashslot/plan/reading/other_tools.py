"""Recognize the output of Redis's tools that is no workload, and would otherwise pass for a list of keys. No I/O."""

import re

from hashslot.plan.records import PlanError

_RECORD = "Record requests with `hashslot cli HOST:PORT monitor > FILE`."
_COPY = "Copy all keys with `hashslot cli HOST:PORT --rdb FILE`."
_LIST = "List keys with `hashslot cli HOST:PORT --scan > FILE`."
_INTEGER = r"(?: *\d+\) )*(?:\(integer\) )?"
_OUTPUTS = (
    (
        rf'^{_INTEGER}\d+\n{_INTEGER}\d{{10}}\n{_INTEGER}\d+\n(?: *\d+\) )*"?[A-Za-z]|\A(?:\[\[)?\d+,\d{{10}},\d+,\[?"',
        "SLOWLOG GET or COMMANDLOG GET, which has only some requests and shortens them",
        _RECORD,
    ),
    (
        r"^# Scanning the entire keyspace to find hot|^hot key found with",
        "`redis-cli --hotkeys`, which has only a few keys",
        _RECORD,
    ),
    (
        r"^# Scanning the entire keyspace|^-+ summary -+$|^Biggest +\w+ found |^--- Top \d+ key sizes",
        "`redis-cli --bigkeys`, `--memkeys` or `--keystats`, which has only a few keys",
        _COPY,
    ),
    (r"^# [A-Z][A-Za-z]+\n[\w|.-]+:|^cmdstat_\S+:calls=\d|^db\d+:keys=\d+,expires=|^redis_version:\d", "INFO", _RECORD),
    (r"^id=\d+ addr=\S+ ", "CLIENT LIST", _RECORD),
    (r"^[0-9a-f]{40} \S*:\d+@\d+|^cluster_state:\w+\ncluster_slots", "CLUSTER NODES or CLUSTER INFO", _RECORD),
    (r'\A(?: *1[)#] ")?peak\.allocated\b', "MEMORY STATS", _COPY),
    (r'^(?: *\d+\) ")?maxmemory-policy"?\n.*(?:noeviction|allkeys-|volatile-)', "CONFIG GET", _RECORD),
    (r"^-+ data -+ -+ load -+", "`redis-cli --stat`", _RECORD),
    (r'^"test","rps"|^ *====== .+ ======|: [\d.]+ requests per second', "redis-benchmark", _RECORD),
    (r"^\d+:[MSCX] \d\d \w{3} \d{4} [\d:.]+ [-.*#] ", "a server's own log, which has no requests", _RECORD),
    (r'\A1\) "\d+"\n2\) +1\) "', "one SCAN call, which has only some keys", _LIST),
    (
        r'\A(?:\["|(?!"key")"[^"\n]*","(?!\d+"))[^\n]*"\]?\Z',
        "`redis-cli --csv` or `--json`, which has all keys on one line",
        _LIST,
    ),
    (r'^(?: *\d+[)#] ")?histogram_usec\b', "LATENCY HISTOGRAM", _RECORD),
    (r"\A\(empty (?:array|list or set)\)$", "a command that found nothing", _LIST),
)
"""A regular expression for each output, its name, and how to get a usable file."""
_CURSOR_AND_KEYS = re.compile(r"\d+(?:\n(?!\d+$).+){2,}", re.MULTILINE)
"""The raw output of SCAN, but also a complete list whose first key is a number."""
_YCSB_SETTING = re.compile(r"^workload=\S+Workload$|^(?:record|operation)count=\d+$", re.MULTILINE)
_SAMPLE_BYTES = 32_768


def refuse_other_output(start: bytes, notes: list[str]) -> None:
    """Check that the text file that begins with `start` is not another tool's output, and add any doubt to `notes`.

    A file whose first line is `key` is always accepted as a list of keys.

    Raises: PlanError, which names the tool, if it is one of `_OUTPUTS`.
    """
    text = b"\n".join(map(bytes.rstrip, start[:_SAMPLE_BYTES].strip().splitlines())).decode("latin-1")
    if text.lower().startswith("key\n"):
        return
    if _YCSB_SETTING.search(text):
        raise PlanError(f"it is a workload file of YCSB, which has settings but no keys. Run the workload. {_RECORD}")
    for pattern, name, remedy in _OUTPUTS:
        if re.search(pattern, text, re.MULTILINE):
            raise PlanError(f"it is the output of {name}. {remedy}")
    if _CURSOR_AND_KEYS.fullmatch(text):
        notes.append("its first line was read as a key; if it is the cursor of one SCAN call, use `hashslot cli --scan`")
