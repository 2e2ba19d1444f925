"""An application that writes numbered keys through `client` until SIGTERM, and then reads them back.

It is appended to a program that creates the client, and prints one line of JSON for each event.
"""

import json
import signal
import threading
import time


def write_until_stopped(client, prefix):
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda number, frame: stop.set())
    written = 0
    longest_wait_s = 0.0
    while not stop.is_set():
        started = time.monotonic()
        try:
            client.set(f"{prefix}:{written}", written)
        except Exception as error:
            print(json.dumps({"error": f"{type(error).__name__}: {error}"}), flush=True)
        else:
            written += 1
            if written % 50 == 0:
                print(json.dumps({"written": written}), flush=True)
        longest_wait_s = max(longest_wait_s, time.monotonic() - started)
        time.sleep(0.005)
    values = client.mget_nonatomic([f"{prefix}:{number}" for number in range(written)])
    lost = [number for number, value in enumerate(values) if value != b"%d" % number]
    print(json.dumps({"lost": lost, "longest_wait_s": longest_wait_s}), flush=True)
