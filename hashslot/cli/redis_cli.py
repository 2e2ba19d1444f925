"""The program that the container image installs as `redis-cli`: the client of `hashslot cli` with redis-cli's defaults.

pip does not install it under that name, which would hide or overwrite the real one.
"""

import sys

from hashslot.cli.console.program import run_console


def main() -> None:
    """Run the client with the arguments of this process, and exit with its status."""
    sys.exit(run_console(sys.argv[1:], is_redis_cli=True))


if __name__ == "__main__":
    main()
