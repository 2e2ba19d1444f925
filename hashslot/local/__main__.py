"""The entry point of a launcher that another process controls: `python -m hashslot.local`."""

import os
import sys

from hashslot.node.base.installation import pin_installation
from hashslot.node.base.subprocesses import raise_gc_thresholds


def main() -> None:
    """Run a cluster's nodes, taking JSON commands on stdin and replying on stdout until stdin is closed."""
    raise_gc_thresholds()
    pin_installation()
    from hashslot.local.remote_control.control import main as run

    run()
    sys.stdout.flush()
    os._exit(0)  # The controlling process waits, and need not wait for the interpreter to free all modules.


if __name__ == "__main__":
    main()
