"""`python -m tests.bench.search_scale`: the costs and pauses of search with up to a million documents.

The index is the text index of `search.py`. Each owner has 20 documents, whatever their number.
"""

from __future__ import annotations

import time

from tests.bench.ping_probe import record_pings
from tests.bench.search import INDEXES, QUERIES, Corpus, search
from tests.bench.servers import prepare_hashslot, start_empty_server
from tests.support.processes.client import PipeliningClient, encode

SIZES, MEASURED_WRITES, MEASURED_QUERIES = (100_000, 1_000_000), 20_000, 3000


def write(client: PipeliningClient, corpus: Corpus, numbers: range) -> None:
    def encode_write(number: int) -> bytes:
        category, _, price = corpus.numbers[number % len(corpus.bodies)]
        fields = ("category", f"c{category}", "owner", f"u{number // 20}", "price", price, "stock", number % 500)
        return encode("HSET", f"doc:{number}", *fields, "body", corpus.bodies[number % len(corpus.bodies)])

    client.execute_all(map(encode_write, numbers), 100)
    client.execute("FT.INFO", "index")


def main() -> None:
    corpus, written = Corpus(MEASURED_WRITES), 0
    with start_empty_server(prepare_hashslot(), cluster=False) as server, server.connect(600) as client:
        client.execute("FT.CREATE", "index", "PREFIX", 1, "doc:", "SCHEMA", *INDEXES["text"].split())
        for size in SIZES:
            write(client, corpus, range(written, size - MEASURED_WRITES))
            with server.measure_usage() as writes:
                write(client, corpus, range(size - MEASURED_WRITES, written := size))
            with server.measure_usage() as queries:
                for _ in range(MEASURED_QUERIES):
                    client.execute(*search(f"@owner:{{u{corpus.random.randrange(size // 20)}}}"))
            write_us, query_us = writes.cpu_s / MEASURED_WRITES * 1e6, queries.cpu_s / MEASURED_QUERIES * 1e6
            print(f"{size} documents: {write_us:.0f} µs per write, {query_us:.0f} µs per selective query", flush=True)
        requests = {row: make(corpus) for name in ("filter", "text") for row, (_, make) in QUERIES[name].items()}
        requests |= {"all documents": search("*"), "an infix": search("*bcd*"), "FT.DROPINDEX": ("FT.DROPINDEX", "index")}
        for row, request in requests.items():
            with record_pings(server, interval_s=0) as pings_ms:
                client.execute(*request)
                time.sleep(0.2)
            print(f"longest pause, {row}: {max(pings_ms):.1f} ms", flush=True)


if __name__ == "__main__":
    main()
