"""Report through the exit status whether the node in this container is usable (HEALTHCHECK, readiness probes).

A node is usable if it responds, serves a cluster that knows it, has started its replication mode, and, for a replica, its
link to the primary is up. With `--live` (liveness probes) any response is enough, because a restart helps neither a node
that is loading nor one whose cluster is down.

The entry point and `redis-server` record where the server listens, and which `check` applies:

- `usable`, the default: as above.
- `usable once joined`: the same, but a cluster node that knows no other node only has to respond.
- `responds`: the server has loaded its data. The official image has no check, so a stricter one could stop a working setup.
- `nothing`: the container runs another program, which has not started a server.

With `--wait`, the check does not fail while the node gets its data, however long that takes. `--wait-at-start` does so only
for a node that has just started, and thus keeps Docker from giving up on it. Later, a node that loads is simply not usable.

The script uses plain sockets so that a check costs one short interpreter start: importing a client library would use more
CPU than the idle node itself. It shares only its decisions with the other tools.
"""

import os
import socket
import sys
from collections.abc import Mapping

if sys.flags.no_site:  # In the image, this file is at the root of the virtual environment.
    sys.path.append(f"{os.path.dirname(__file__)}/lib/python3.{sys.version_info.minor}/site-packages")

from hashslot.health import phases

TIMEOUT_S = 2.0
START_PERIOD_S = 60
"""As in the Dockerfile. A node that has got its data has this time again to become usable."""
YES_SPELLINGS = ("yes", "true", "1", "on")
"""The values that turn a variable of the image on, in any case."""


def find_own_port(environ: Mapping[str, str], hostname: str) -> int:
    """Return this container's port: HASHSLOT_PORT, else its entry in HASHSLOT_MEMBERS, else 7000."""
    if environ.get("HASHSLOT_PORT"):
        return int(environ["HASHSLOT_PORT"])
    for entry in environ.get("HASHSLOT_MEMBERS", "").replace(",", " ").split():
        host, _, port = entry.rpartition(":")
        if host.split(".")[0] == hostname.split(".")[0]:
            return int(port)
    return 7000


def get_target_path() -> str:
    """Return the path of the file that describes which server the health check tests, and how.

    The file is in /dev/shm, which is writable in a read-only container too.
    """
    return f"/dev/shm/hashslot-health.{socket.gethostname()}"


def read_recorded_target() -> dict[str, str]:
    """Return the health check's saved settings, such as the server's port, or an empty dict if they cannot be read."""
    try:
        with open(get_target_path(), "rb") as file:
            text = file.read().decode(errors="surrogateescape")
    except OSError:
        return {}
    return {name: value for name, _, value in (field.partition("=") for field in text.split("\0"))}


def become_record_owner() -> None:
    """If running as root, switch to the user who owns the file with the health check's settings.

    The settings name files and sockets, which root should not open on another user's behalf. Without CAP_DAC_OVERRIDE, root
    could not read the settings either.
    """
    try:
        status = os.lstat(get_target_path())
        if os.geteuid() == 0 and status.st_uid != 0:
            os.setgroups([group for group in os.getgroups() if group])
            os.setgid(status.st_gid)
            os.setuid(status.st_uid)
    except OSError:  # There is no record, or the container may not change its user.
        return


def judge_status(status: str, check: str) -> str:
    """Return why the result of `fetch_status` fails the `check`, or "" if it passes."""
    if check != "usable" and status:
        if "-LOADING" in status:
            return "the server is loading its data"
        # The default user may be restricted, in which case the reply says no more than that the server runs.
        if check == "responds" or "cluster_known_nodes:1\r" in status or "role:" not in status:
            return ""
    return find_problem(status)


def find_problem(info: str) -> str:
    """Return why the node is not usable, or "" if it is. `info` is the result of `fetch_status`."""
    fields = parse_fields(info)
    if "-NOAUTH" in info:
        return "the node needs another password: set HASHSLOT_PASSWORD to the current one, or to a new one"
    if "role" not in fields:
        return "no INFO"
    phase = phases.find_phase(fields, is_replica=fields["role"] == "slave" or " myself,slave" in info)
    if phase == phases.LOADING:
        return f"the node is loading its data ({fields.get('loading_loaded_perc', '?')} %)"
    if "cluster_down_reason" in fields:
        return f"the node does not serve ({fields['cluster_down_reason']}): run `hashslot cluster check`"
    if phase == phases.DOWN:
        return f"cluster_state is {fields['cluster_state']}"
    if phase == phases.UNCONFIRMED or "not-started" in fields.get("sync_warnings", ""):
        return "synchronous replication has not started"
    return "the link to the primary is down" if phase == phases.UNLINKED else ""


def parse_fields(status: str) -> dict[str, str]:
    """Return the `name:value` lines of a result of `fetch_status`."""
    return dict(line.split(":", 1) for line in status.splitlines() if ":" in line)


def connect(target: Mapping[str, str]) -> socket.socket:
    """Connect to the server that `target` describes, through its Unix socket if it has no port.

    Raises: OSError if the connection or the TLS handshake fails.
    """
    host, port = target["host"], int(target["port"])
    # Avoids create_connection(), which imports the codecs for host names.
    plain = socket.socket(socket.AF_UNIX if not port else socket.AF_INET6 if ":" in host else socket.AF_INET)
    plain.settimeout(TIMEOUT_S)
    plain.connect((host, port) if port else target.get("socket", ""))
    if target["tls"] != "yes":
        return plain
    import ssl

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # The local peer is the node itself.
    if "cert" in target:
        context.load_cert_chain(target["cert"], target["key"], target["key_password"])
    return context.wrap_socket(plain)


def fetch_status(target: Mapping[str, str]) -> str:
    """Return the raw replies, errors included, to PING, CLUSTER INFO, CLUSTER NODES and INFO from the server `target`.

    Raises: OSError if the node is unreachable.
    """
    commands = [["PING"], ["CLUSTER", "INFO"], ["CLUSTER", "NODES"], ["INFO"], ["QUIT"]]
    if target["password"]:
        commands.insert(0, ["AUTH", target["password"]])
    request = b"".join(
        b"*%d\r\n" % len(args) + b"".join(b"$%d\r\n%s\r\n" % (len(arg), arg) for arg in map(os.fsencode, args))
        for args in commands
    )
    with connect(target) as connection:
        connection.sendall(request)
        chunks = []
        while chunk := connection.recv(65_536):
            chunks.append(chunk)
    return b"".join(chunks).decode(errors="replace")


def check_once(target: Mapping[str, str]) -> tuple[str, dict[str, str]]:
    """Return why the server `target` fails its check, or "" if it passes, and the fields that it has replied with."""
    try:
        status = "" if target.get("awaits_server") else fetch_status(target)
    except (OSError, ValueError) as error:
        return f"port {target['port']}: {error}", {}
    return "" if status and "--live" in sys.argv else judge_status(status, target["check"]), parse_fields(status)


def is_getting_data(fields: Mapping[str, str], progress: phases.DataProgress) -> bool:
    """Return whether the node with the INFO `fields` is loading, or has come further in a full sync."""
    synced_bytes = int(fields.get("master_sync_read_bytes", 0))
    return progress.advances(is_loading=fields.get("loading") == "1", synced_bytes=synced_bytes)


def check_patiently(target: Mapping[str, str]) -> str:
    """Repeat the check until it passes, or the node has not got any data for `START_PERIOD_S`. Return its last problem."""
    from hashslot.client.waiting import Deadline, poll

    deadline, progress = Deadline(START_PERIOD_S), phases.DataProgress()
    for _ in poll(deadline, interval_s=1.0):
        problem, fields = check_once(target)
        if not problem:
            break
        if is_getting_data(fields, progress):
            deadline.extend()
    return problem


def main() -> None:
    """Exit with status 0 if the node is usable; otherwise print the reason and exit with status 1."""
    become_record_owner()
    target = {
        "check": "usable",
        "host": "127.0.0.1",
        "password": os.environ.get("HASHSLOT_PASSWORD", ""),
        "tls": "yes" if os.environ.get("HASHSLOT_TLS", "").strip().lower() in YES_SPELLINGS else "no",
        **read_recorded_target(),
    }
    if target["check"] == "nothing":
        print("Nothing was checked: this container has started no server.")
        return
    if "port" not in target:
        target["port"] = str(find_own_port(os.environ, socket.gethostname()))
    problem, fields = check_once(target)
    has_just_started = int(fields.get("uptime_in_seconds", 0)) < START_PERIOD_S
    may_wait = "--wait" in sys.argv or ("--wait-at-start" in sys.argv and has_just_started)
    if problem and may_wait and is_getting_data(fields, phases.DataProgress()):
        problem = check_patiently(target)
    if problem:
        print(problem)
        sys.exit(1)


if __name__ == "__main__":
    main()
