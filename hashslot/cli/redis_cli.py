"""The program that the container image installs as `redis-cli` and `valkey-cli`: `hashslot cli` with their defaults.

pip does not install it under those names, which would hide or overwrite the real ones.
"""

import os
import sys

from hashslot.cli.console.program import run_console


def main() -> None:
    """Run the client with the arguments of this process, and exit with its status."""
    is_valkey_cli = os.path.basename(sys.argv[0]) == "valkey-cli"
    sys.exit(run_console(sys.argv[1:], is_redis_cli=True, is_valkey_cli=is_valkey_cli))


if __name__ == "__main__":
    main()
