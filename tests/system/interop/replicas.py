"""Fill a primary, attach a replica, and compare their data."""

from typing import Any

from tests.support.processes.servers import ServerProcess


def fill(client: Any, keys: int = 2000) -> None:
    """Write strings of every encoding, small and large hashes, and TTLs, in several databases."""
    with client.pipeline(transaction=False) as pipe:
        for number in range(keys):
            pipe.set(f"string:{number}", f"value {number} " + "x" * (number % 200))
            pipe.set(f"int:{number}", number * 1_000_003)
        for number in range(100):
            pipe.append(f"grown:{number}", b"\x00\xff\r\n" * number)
            pipe.hset(f"hash:{number}", mapping={f"field{at}": f"v{at}" for at in range(1 + number)})
            pipe.set(f"soon:{number}", "gone later", px=10**7 + number)
        pipe.hset("bighash", mapping={f"field{at}": "v" * 70 for at in range(3000)})
        pipe.execute_command("SELECT", 3)
        pipe.set("elsewhere", "three")
        pipe.execute_command("SELECT", 0)
        pipe.execute()


def content(server: ServerProcess) -> dict[tuple[int, bytes], tuple[Any, Any]]:
    """Return the values and expiry times of all keys in databases 0 and 3."""
    found: dict[tuple[int, bytes], tuple[Any, Any]] = {}
    for number in (0, 3):
        client = server.connect(db=number)
        keys = sorted(set(client.scan_iter(count=1000)))
        with client.pipeline(transaction=False) as pipe:
            for key in keys:
                if b"hash" in key:
                    pipe.hgetall(key)
                else:
                    pipe.get(key)
                pipe.pexpiretime(key)
            replies = pipe.execute()
        client.close()
        for at, key in enumerate(keys):
            found[number, key] = replies[2 * at], replies[2 * at + 1]
    return found


def follow(replica: ServerProcess, primary: ServerProcess) -> None:
    replica.client.replicaof("127.0.0.1", primary.port)
