"""Compare generated queries with Redis Stack 7.4, or record its replies for CI."""

import argparse
import random
import sys
from contextlib import ExitStack

from tests.bench.errors import BenchError
from tests.bench.servers import find_module_reference, start_empty_server
from tests.support.processes.client import RequestFailed, encode
from tests.support.processes.servers import ServerProgram
from tests.support.search_grammar import comparison
from tests.support.search_grammar.queries import Request, list_setup_requests

_QUERIES_PER_SEED = comparison.RECORDED_COUNT


class Reference(ExitStack):
    """The reference with the documents of a seed. It is restarted if a query crashes or hangs it."""

    def __init__(self, program: ServerProgram, seed: int) -> None:
        super().__init__()
        self._program, self._seed = program, seed
        self.answers: dict[str, str] = {}
        self._start()

    def _start(self) -> None:
        self._server = self.enter_context(start_empty_server(self._program, cluster=False))
        self._client = self.enter_context(self._server.connect(timeout_s=3))
        self._client.execute("CONFIG", "SET", "crash-log-enabled", "no")
        self._client.execute_all(encode(*request) for request in list_setup_requests(self._seed))

    def ask(self, request: Request) -> str:
        try:
            (reply,) = self._client.execute_batch([encode(*request)], allow_errors=True)
            answer = comparison.REFUSED if isinstance(reply, Exception) else comparison.summarize_reply(reply)
        except BenchError, RequestFailed, OSError:
            answer = comparison.CRASHED
            self._server.process.kill()
            self.close()
            self._start()
        self.answers[comparison.hash_request(request)] = answer
        return answer


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--queries", type=int, default=20_000)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30), help="the first seed")
    parser.add_argument("--record", action="store_true", help="rewrite the recording, with its own seed and size")
    parser.add_argument("--verbose", action="store_true", help="also print the queries with listed differences")
    options = parser.parse_args()
    if (program := find_module_reference()) is None:
        sys.exit("Redis Stack 7.4 is missing. Install it as docs/internals/benchmarks.md describes.")
    if options.record:
        options.seed, options.queries = comparison.RECORDED_SEED, comparison.RECORDED_COUNT
    print(f"--seed {options.seed}")
    report = comparison.Report()
    for seed, left in enumerate(range(options.queries, 0, -_QUERIES_PER_SEED), options.seed):
        with Reference(program, seed) as reference:
            comparison.Comparison(seed, reference.ask).run(min(left, _QUERIES_PER_SEED), report)
    if options.record:
        comparison.RECORDING.write_text("".join(f"{name} {answer}\n" for name, answer in reference.answers.items()))
    if options.verbose:
        print(*sorted(report.examples, key=len), sep="\n")
    for outcome, count in sorted(report.outcomes.items()):
        print(f"{count:7} {outcome}")
    print(f"{len(report.unexplained):7} unexplained", *sorted(report.unexplained, key=len), sep="\n")
    sys.exit(bool(report.unexplained))


if __name__ == "__main__":
    main()
