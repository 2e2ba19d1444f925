"""FT.SEARCH: each shard finds its best documents, and the coordinator merges them. See also `late_loading.py`. No I/O."""

from collections.abc import Iterable
from itertools import chain
from operator import attrgetter
from typing import Any, ClassVar

from msgspec import Struct
from msgspec.structs import replace

from hashslot.node.keyspace.reachable import RowHolder
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import EncodedReply, FlatMap, Reply, encode2, encode3
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.local_shard import LocalShard
from hashslot.node.queries.search import late_loading
from hashslot.node.queries.search.rows import BATCH_SIZE, BestRows, Row, merge_rows
from hashslot.node.queries.search.selection import MatchBatch, PreparedQuery, Selection, gather_from_index, prepare_query
from hashslot.node.queries.tasks import KeyScope
from hashslot.node.search import syntax
from hashslot.node.search.index import SearchIndex
from hashslot.node.search.kernels import KERNEL_COST, Matches
from hashslot.node.search.options import (
    ArgumentReader,
    QueryOptions,
    create_query_options,
    read_query_option,
    refuse_feature,
    show,
)
from hashslot.node.search.schema import FieldKind
from hashslot.node.search.tables import RankOrder
from hashslot.node.search.text import find_words
from hashslot.node.search.values import format_number
from hashslot.node.settings.config import Config
from hashslot.node.text.numbers import format_double_17g

RESULTS_MAX = 1_000_000
RETURNED_FIELDS_MAX = 1024
IN_KEYS_MAX = 10_000
REPLY_BYTES_MAX = 1 << 29
_LOADED_PER_STEP = 32
_RANK, _SCORE = attrgetter("rank"), attrgetter("score")

_Columns = dict[bytes, list[bytes | None]]
"""For each field of the reply, its value in each document of a batch, or None where the document has none."""


class SearchRequest(Struct, omit_defaults=True):
    """The options of FT.SEARCH that decide which matches are returned, and how.

    Attributes:
        returned: The fields to return, as (field or path, name in the reply). None returns all.
        highlighted: The fields in which matching words get `tags`. If it is empty, all TEXT fields do.
    """

    offset: int = 0
    count: int = 10
    sort_by: bytes | None = None
    is_descending: bool = False
    returned: list[tuple[bytes, bytes]] | None = None
    has_content: bool = True
    with_scores: bool = False
    with_sort_keys: bool = False
    with_payloads: bool = False
    highlighted: list[bytes] | None = None
    tags: tuple[bytes, bytes] = (b"<b>", b"</b>")


def parse_search_request(config: Config, args: Args) -> tuple[QueryOptions, SearchRequest]:
    """Return the query and the other options of FT.SEARCH. Raises: CommandError if an option is invalid."""
    options = create_query_options(config, args)
    request = SearchRequest()
    reader = ArgumentReader(args, 3)
    limit = config.search_max_search_results if 0 <= config.search_max_search_results < RESULTS_MAX else RESULTS_MAX
    for option in reader:
        if option == b"LIMIT":
            request.offset, request.count = _read_limit(reader, limit)
        elif option in (b"FILTER", b"GEOFILTER"):
            _read_filter(option, reader, options)
        elif option in (b"SUMMARIZE", b"EXPLAINSCORE", b"PAYLOAD"):
            raise refuse_feature(option.decode())
        elif not _read_reply_option(option, reader, request) and not read_query_option(option, reader, options):
            raise reader.make_unknown_error()
    if len(options.in_keys or ()) > IN_KEYS_MAX or len(options.filters or ()) > syntax.OPERANDS_MAX:
        raise CommandError(f"ERR A query takes at most {IN_KEYS_MAX} INKEYS and {syntax.OPERANDS_MAX} filters")
    if request.returned == []:  # RETURN 0 means NOCONTENT.
        request.has_content = False
    request.count = min(request.count, limit - request.offset)
    return options, request


def _read_limit(reader: ArgumentReader, maximum: int) -> tuple[int, int]:
    """Read the offset and the count of LIMIT. Raises: CommandError if one is invalid or above `maximum`."""
    error = "LIMIT needs two numeric arguments"
    offset = reader.take_integer(error)
    count = reader.take_integer(error)
    if count > maximum or offset > maximum:
        raise CommandError(f"{'LIMIT' if count > maximum else 'OFFSET'} exceeds maximum of {maximum}")
    return offset, count


def _read_filter(option: bytes, reader: ArgumentReader, options: QueryOptions) -> None:
    """Read the field and the operands of FILTER or GEOFILTER into `options`."""
    name, *items = [reader.take() for _ in range(3 if option == b"FILTER" else 5)]
    options.filters = options.filters or []
    options.filters.append((name, items))


def _read_reply_option(option: bytes, reader: ArgumentReader, request: SearchRequest) -> bool:
    """Read `option` into `request` if it decides the order or the content of the reply. Return whether it does."""
    if option == b"RETURN":
        request.returned = _parse_returned([*(request.returned or ())], reader.take_list())
    elif option == b"SORTBY":
        request.sort_by = reader.take("Bad SORTBY arguments").removeprefix(b"@")
        request.is_descending = not reader.accept(b"ASC") and reader.accept(b"DESC")
    elif option == b"NOCONTENT":
        request.has_content = False
    elif option == b"WITHSCORES":
        request.with_scores = True
    elif option == b"WITHSORTKEYS":
        request.with_sort_keys = True
    elif option == b"WITHPAYLOADS":
        request.with_payloads = True
    elif option == b"HIGHLIGHT":
        request.highlighted = reader.take_list() if reader.accept(b"FIELDS") else []
        if reader.accept(b"TAGS"):
            request.tags = reader.take(), reader.take()
    else:
        return option in (b"WITHCOUNT", b"WITHOUTCOUNT")  # Accepted, and without effect.
    return True


def _format_distances(distances: list[float | None]) -> list[bytes | None]:
    """Return vector `distances` as the reply shows them. None stands for a document without one."""
    return [None if distance is None else format_number(distance) for distance in distances]


def _parse_returned(earlier: list[tuple[bytes, bytes]], items: Args) -> list[tuple[bytes, bytes]]:
    """Parse the `items` of a RETURN option, and return `earlier` extended by their (field, name in the reply) pairs.

    If a name occurs twice, the first pair is kept.
    """
    if len(earlier) + len(items) > 3 * RETURNED_FIELDS_MAX:
        raise CommandError(f"ERR RETURN takes at most {RETURNED_FIELDS_MAX} fields")
    sources = {name: source for source, name in earlier}
    reader = ArgumentReader(items, 0)
    while reader.peek() is not None:
        source = reader.take()
        name = reader.take("RETURN path AS name - must be accompanied with NAME") if reader.accept(b"AS") else source
        sources.setdefault(name, source)
    return [(source, name) for name, source in sources.items()]


class SearchHit(Struct, array_like=True, gc=False):
    """A document of the reply. `rank` breaks ties, `nearness` is its KNN distance, and `fields` alternate with values."""

    key: bytes
    rank: Any
    score: float
    sort_value: Any
    nearness: float | None
    fields: list[bytes]
    payload: bytes | None


class ShardHits(Struct, array_like=True):
    """The number of a shard's matches, and its best ones in order."""

    total: int
    hits: list[SearchHit]


class SearchTask(Struct):
    """Finds the best matches of a shard. The first `skipped` are left out, which is only possible on a single server."""

    result_type: ClassVar[Any] = ShardHits

    prepared: PreparedQuery
    request: SearchRequest
    skipped: int = 0

    def run(self, shard: LocalShard, scope: KeyScope) -> Steps[ShardHits]:
        """Run FT.SEARCH on this shard's keys in `scope`, and return the number of matches and the best documents.

        Only documents that may appear in the final reply are returned.
        """
        prepared = self.prepared
        request = self.request
        selection = yield from Selection.start(shard, prepared, scope, is_scored=prepared.needs_scores)
        loader = _HitLoader(selection, request)
        if prepared.nearest_count is not None:
            return (yield from self._find_nearest(selection, loader, shard.core.clustered))
        if not request.count:
            return ShardHits((yield from selection.visit(lambda matches: None, 1 << 30)), [])
        if (
            request.sort_by is None
            and request.offset + request.count <= loader.batch_size
            and (matches := selection.match_at_once()) is not None
        ):
            best = selection.index.documents.select_best(
                matches, request.offset + request.count, RankOrder.HIGHEST_FIRST, prepared.ties_by_key
            )
            yield from selection.visit_matches(
                best, lambda part: loader.load(MatchBatch(selection, part)), loader.batch_size
            )
            return ShardHits(
                len(matches), sorted(sorted(loader.hits.values(), key=_RANK), key=_SCORE, reverse=True)[self.skipped :]
            )
        total, rows = yield from self._find_best(selection)
        keys = [row[3] for row in rows[self.skipped :]]
        yield from selection.visit_keys(keys, loader.load, loader.batch_size)
        return ShardHits(total, [hit for key in keys if (hit := loader.hits.pop(key, None)) is not None])

    def _find_nearest(self, selection: Selection, loader: _HitLoader, has_peers: bool) -> Steps[ShardHits]:
        """Return this shard's nearest neighbours for a KNN query.

        If there are many, fields are loaded only for those that can fall within the reply's LIMIT, where that is known.
        """
        request = self.request
        count = self.prepared.nearest_count or 0
        is_by_distance = request.sort_by == self.prepared.distance_names[0] and not request.is_descending
        is_page_known = not has_peers or is_by_distance or not request.count
        if count <= max(request.count, _LOADED_PER_STEP) or not is_page_known:
            return ShardHits(
                (yield from selection.visit_batches(loader.load, loader.batch_size)), list(loader.hits.values())
            )
        ranker = _HitLoader(selection, replace(request, has_content=False))
        total = yield from selection.visit_batches(ranker.load)
        best = yield from _sort_hits(
            list(ranker.hits.values()), request.offset + request.count if request.count else 0, request
        )
        yield from selection.visit_keys(
            [hit.key for hit in best[0 if has_peers else request.offset :]], loader.load, loader.batch_size
        )
        for key, hit in loader.hits.items():
            ranker.hits[key].fields = hit.fields
        return ShardHits(total, list(ranker.hits.values()))

    def _find_best(self, selection: Selection) -> Steps[tuple[int, list[Row]]]:
        """Return the total number of matches, and the best ones up to the end of the LIMIT, in order.

        Each of those is a sortable tuple that ends with the document's key.
        """
        index = selection.index
        request = self.request
        by_key = self.prepared.ties_by_key
        count = request.offset + request.count
        field = index.schema.fields.get(request.sort_by or b"")
        is_numeric = request.sort_by is not None and field is not None and field.kind is FieldKind.NUMERIC
        is_preselected = request.sort_by is None or is_numeric
        best = BestRows(count, request.is_descending)

        def consume(matches: Matches) -> Steps[None]:
            """Add one batch of `matches` to the candidates for the FT.SEARCH reply, ranked by score or by SORTBY."""
            if field is not None and is_numeric:
                order = RankOrder.HIGHEST_AND_LATEST_FIRST if request.is_descending else RankOrder.LOWEST_FIRST
                matches = index.documents.select_best(
                    index.numbers[field.name].score_by_value(matches), count, order, by_key
                )
            elif is_preselected:
                matches = index.documents.select_best(matches, count, RankOrder.HIGHEST_FIRST, by_key)
            batch = MatchBatch(selection, matches)
            values = batch.scores if request.sort_by is None else _list_sort_values(batch, request.sort_by)
            best.add(_make_rows(request, values, batch.ranks, batch.keys))
            if best.is_crowded:
                yield from best.reduce()

        size = 1 << 30 if is_preselected and count <= BATCH_SIZE else BATCH_SIZE
        total = yield from selection.visit(consume, size, KERNEL_COST)
        return total, (yield from best.reduce())


def _list_sort_values(batch: MatchBatch, name: bytes) -> list[Any]:
    """Return the values by which SORTBY `name` orders `batch`."""
    field = batch.schema.fields.get(name)
    if field is None:
        return batch.distances.get(name) or [None] * len(batch)
    return (
        batch.get_column(field)
        if field.is_sortable or field.kind is FieldKind.NUMERIC
        else batch.load(name, first_only=True)
    )


def _make_rows(request: SearchRequest, values: list[Any], ranks: list[Any], items: list[Any]) -> list[Row]:
    """Return a sortable tuple for each of `items`, with the item as its last element.

    `values` are the items' scores, or their SORTBY values if `request` has SORTBY. `ranks` break ties.
    """
    if request.sort_by is None:
        return [(False, -value, rank, item) for value, rank, item in zip(values, ranks, items, strict=True)]
    down = request.is_descending
    return [
        (not down, 0, rank, item) if value is None else (down, value, rank, item)
        for value, rank, item in zip(values, ranks, items, strict=True)
    ]


class _HitLoader(RowHolder):
    """Loads what the reply says about documents into `hits`, by key."""

    def __init__(self, selection: Selection, request: SearchRequest) -> None:
        """Create the loader of the fields, scores and sort values that the FT.SEARCH `request` returns for each match."""
        self._selection = selection
        self._request = request
        self._size = 0
        self._batch_bytes = 0
        self.hits: dict[bytes, SearchHit] = {}
        self.batch_size = (
            1 if request.highlighted is not None else min(_LOADED_PER_STEP, max(1, 256 // len(request.returned or "*")))
        )
        """How many documents to load between two pauses."""

    def _add_size(self, texts: Iterable[bytes | None]) -> None:
        """Add the lengths of `texts` to the running size of the reply, and check that size against its limit.

        Raises: CommandError if that is too large.
        """
        self._batch_bytes += sum(map(len, filter(None, texts)))
        if self._size + self._batch_bytes > REPLY_BYTES_MAX:
            raise CommandError("ERR The reply would be larger than 512 MB. Lower LIMIT, or RETURN fewer fields")

    def load(self, batch: MatchBatch) -> None:
        """Load what FT.SEARCH returns for each document of `batch`, such as its fields and score, into `self.hits`.

        Raises: CommandError if the reply would be too large.
        """
        request = self._request
        prepared = self._selection.prepared
        nothing = [None] * len(batch)
        self._batch_bytes = 0
        distances = batch.distances if prepared.distance_names else {}
        sort_by = request.sort_by
        payload_path = batch.schema.special_fields.get(b"PAYLOAD_FIELD")
        values = nothing if sort_by is None else distances.get(sort_by) or _list_sort_values(batch, sort_by)
        nearness = nothing if prepared.nearest_count is None else distances[prepared.distance_names[0]]
        fields = self._load_fields(batch, distances, values) if request.has_content else [[]] * len(batch)
        payloads = batch.load(payload_path) if payload_path and request.with_payloads else nothing
        if self.hits and request.returned is None:
            self._add_size(chain.from_iterable(fields))
        self._size += self._batch_bytes
        hits = map(SearchHit, batch.keys, batch.ranks, batch.scores, values, nearness, fields, payloads)
        self.hits.update(zip(batch.keys, hits, strict=True))

    def _load_fields(
        self, batch: MatchBatch, distances: dict[bytes, list[float | None]], sort_values: list[Any]
    ) -> list[list[bytes]]:
        """Return for each document of `batch` the alternating field names and values for the FT.SEARCH reply.

        Vector distances and the SORTBY value come first.
        """
        request = self._request
        is_plain = not (distances or request.sort_by or request.returned or batch.schema.special_fields)
        if is_plain and request.highlighted is None:
            return batch.load_all()
        if request.returned is None:
            columns = self._build_computed_columns(distances, sort_values)
            documents = batch.load_all()
            payload_path = batch.schema.special_fields.get(b"PAYLOAD_FIELD")
        else:
            columns = self._load_returned_columns(batch, distances, request.returned)
            documents = [[] for _ in range(len(batch))]
            payload_path = None
        if columns or payload_path or request.highlighted is not None:
            self._merge_columns(documents, columns, payload_path)
        return documents

    def _build_computed_columns(self, distances: dict[bytes, list[float | None]], sort_values: list[Any]) -> _Columns:
        """Return the fields that a search without RETURN adds to the stored ones: the distances and the SORTBY value."""
        columns = {name: _format_distances(column) for name, column in distances.items()}
        sort_by = self._request.sort_by
        if sort_by is not None and sort_by not in columns:
            columns[sort_by] = [format_number(value) if type(value) is float else value for value in sort_values]
        return columns

    def _load_returned_columns(
        self, batch: MatchBatch, distances: dict[bytes, list[float | None]], returned: list[tuple[bytes, bytes]]
    ) -> _Columns:
        """Return the fields of `batch` that RETURN names, starting with the distances and the SORTBY value among them."""
        sources = {name: source for source, name in returned}
        columns = {name: _format_distances(column) for name, column in distances.items() if name in sources}
        sort_by = self._request.sort_by
        if sort_by is not None and sort_by in sources and sort_by not in columns:
            columns[sort_by] = batch.load(sources[sort_by])
        for name, source in sources.items():
            if name not in columns:
                columns[name] = _format_distances(distances[source]) if source in distances else batch.load(source)
                self._add_size(columns[name])
        return columns

    def _merge_columns(self, documents: list[list[bytes]], columns: _Columns, payload_path: bytes | None) -> None:
        """Put the values of `columns` before the fields of each of `documents`, hide its payload, and highlight matches."""
        highlights = self._request.highlighted is not None
        for position, stored in enumerate(documents):
            computed = [
                item for name, column in columns.items() if (value := column[position]) is not None for item in (name, value)
            ]
            if not payload_path and not highlights and columns.keys().isdisjoint(stored[::2]):
                documents[position] = computed + stored
                continue
            items = iter(computed + stored)
            fields = dict(zip(items, items, strict=True))  # A stored value replaces a computed one of the same name.
            if payload_path:
                fields.pop(payload_path, None)
            if highlights:
                self._highlight(fields)
            documents[position] = list(chain.from_iterable(fields.items()))

    def _highlight(self, fields: dict[bytes, bytes]) -> None:
        """Put the tags around each word of the TEXT `fields` that the query has matched."""
        index = self._selection.index
        (opening, closing) = self._request.tags
        analyzer = index.get_analyzer(self._selection.prepared.options.language or index.schema.language)
        for name in fields.keys() & (self._request.highlighted or fields):
            field = index.schema.fields.get(name)
            if field is None or field.kind is not FieldKind.TEXT:
                continue
            terms = {
                each.term
                for each in self._selection.planner.terms
                if each.field is None and (not each.fields or field.number in each.fields)
            }
            text = fields[name]
            parts = []
            done = 0
            for start, end, word in find_words(text):
                if not terms.isdisjoint(analyzer[word]):
                    parts += [text[done:start], opening, text[start:end], closing]
                    done = end
            if len(parts) * len(opening + closing) > REPLY_BYTES_MAX // _LOADED_PER_STEP:
                raise CommandError("ERR The highlighted text would be too large. Use shorter TAGS")
            fields[name] = b"".join([*parts, text[done:]])


def run_search(
    shard: LocalShard, index: SearchIndex, options: QueryOptions, request: SearchRequest, resp: int
) -> Steps[Reply]:
    """Return the reply to FT.SEARCH, for the protocol version `resp`."""
    needs_scores = bool(request.count) and (request.with_scores or request.sort_by is None)
    read_fields = [request.sort_by or b"", *[source for source, _ in request.returned or ()]]
    prepared = yield from prepare_query(shard, index, options, needs_scores, read_fields)
    if (
        request.sort_by is not None
        and request.sort_by not in index.schema.fields
        and request.sort_by not in prepared.distance_names
    ):
        raise CommandError(f"Property `{show(request.sort_by)}` not loaded nor in schema")
    if shard.core.clustered and _loads_late(index, prepared, request):
        ranking = replace(request, has_content=False, with_payloads=False, returned=None, highlighted=None)
        for _ in range(late_loading.ATTEMPTS):
            total, hits = yield from _find_page(shard, index, prepared, ranking)
            if (yield from _load_page(shard, index, prepared, request, hits)):
                return (yield from _format_reply(total, hits, request, resp))
    total, hits = yield from _find_page(shard, index, prepared, request)
    return (yield from _format_reply(total, hits, request, resp))


def _loads_late(index: SearchIndex, prepared: PreparedQuery, request: SearchRequest) -> bool:
    """Return whether FT.SEARCH should rank the matches first, and load their fields in a second round trip.

    It should if the shards would otherwise send many documents that do not end up in the reply.
    """
    candidates = prepared.nearest_count or request.offset + request.count
    has_surplus = index.only_slot is None or candidates > request.count
    has_documents = request.count > 0 and (request.has_content or request.with_payloads)
    return has_documents and has_surplus and late_loading.is_worth_a_phase(candidates)


def _load_page(
    shard: LocalShard, index: SearchIndex, prepared: PreparedQuery, request: SearchRequest, hits: list[SearchHit]
) -> Steps[bool]:
    """Fetch the fields and payloads of `hits` from the shards, and store them in `hits`.

    Returns False if a document no longer matches, or its sort value or distance has changed.
    """
    for start in range(0, len(hits), late_loading.KEYS_PER_REQUEST):
        part = hits[start : start + late_loading.KEYS_PER_REQUEST]
        query = late_loading.restrict_to_keys(prepared, [hit.key for hit in part])
        shards = yield from gather_from_index(shard, index, SearchTask(query, replace(request, offset=0, count=len(part))))
        loaded = {hit.key: hit for answer in shards for hit in answer.hits}
        for hit in part:
            current = loaded.get(hit.key)
            if current is None or (current.sort_value, current.nearness) != (hit.sort_value, hit.nearness):
                return False
            hit.fields = current.fields
            hit.payload = current.payload
        yield None
    return True


def _find_page(
    shard: LocalShard, index: SearchIndex, prepared: PreparedQuery, request: SearchRequest
) -> Steps[tuple[int, list[SearchHit]]]:
    """Run FT.SEARCH on all shards, and return the total number of matches and the documents that LIMIT selects."""
    skipped = 0 if shard.core.clustered or prepared.nearest_count is not None else request.offset
    shards = yield from gather_from_index(shard, index, SearchTask(prepared, request, skipped))
    total = sum([answer.total for answer in shards])
    hits = shards[0].hits if len(shards) == 1 else []
    if len(shards) > 1 or prepared.nearest_count is not None:
        hits = [hit for answer in shards for hit in answer.hits]
        if prepared.nearest_count is not None and len(hits) > prepared.nearest_count:
            hits = yield from _sort_hits(hits, prepared.nearest_count, None)
        total = total if prepared.nearest_count is None else len(hits)
        hits = yield from _sort_hits(hits, request.offset + request.count, request)
    return total, hits[request.offset - skipped :] if request.count else []


def _sort_hits(hits: list[SearchHit], count: int, request: SearchRequest | None) -> Steps[list[SearchHit]]:
    """Sort `hits` as `request` asks, or by vector distance if `request` is None, and return the first `count`."""
    runs = []
    for start in range(0, len(hits), BATCH_SIZE):
        if start:
            yield None
        part = hits[start : start + BATCH_SIZE]
        positions = list(range(start, start + len(part)))
        if request is None:
            runs.append(
                sorted([(False, hit.nearness or 0.0, hit.rank, at) for hit, at in zip(part, positions, strict=True)])
            )
        else:
            values = [hit.score if request.sort_by is None else hit.sort_value for hit in part]
            runs.append(
                sorted(_make_rows(request, values, [hit.rank for hit in part], positions), reverse=request.is_descending)
            )
    return [hits[row[3]] for row in (yield from merge_rows(runs, count, request is not None and request.is_descending))]


def _format_sort_key(value: Any) -> bytes | None:
    """Return a sort value as WITHSORTKEYS does."""
    return None if value is None else b"#" + format_double_17g(value) if type(value) is float else b"$" + value


def _format_hits(hits: list[SearchHit], request: SearchRequest, resp: int) -> list[Reply]:
    """Format the documents `hits` for the FT.SEARCH reply: as one flat list in RESP2, or as one map each in RESP3."""
    columns: dict[str, list[Reply]] = {"id": [hit.key for hit in hits]}
    if request.with_scores:
        columns["score"] = [hit.score for hit in hits]
    if request.with_payloads:
        columns["payload"] = [hit.payload for hit in hits]
    if request.with_sort_keys:
        columns["sortkey"] = [_format_sort_key(hit.sort_value) for hit in hits]
    if request.has_content:
        columns["extra_attributes"] = [hit.fields if resp == 2 else FlatMap(hit.fields) for hit in hits]
    if resp == 2:
        return list(chain.from_iterable(zip(*columns.values(), strict=True)))
    return [dict(zip(columns, row, strict=True), values=()) for row in zip(*columns.values(), strict=True)]


def _format_reply(total: int, hits: list[SearchHit], request: SearchRequest, resp: int) -> Steps[Reply]:
    """Build the FT.SEARCH reply from the `total` number of matches and the documents `hits`, in RESP version `resp`.

    A long reply is encoded in batches, between which the query may be suspended.
    """
    if len(hits) <= _LOADED_PER_STEP:
        results: Reply = _format_hits(hits, request, resp)
        if resp == 2:
            return [total, *results]
    else:
        encode = encode3 if resp == 3 else encode2
        count = int(resp == 2)
        parts = [b"", encode(total) * count]
        for start in range(0, len(hits), _LOADED_PER_STEP):
            items = _format_hits(hits[start : start + _LOADED_PER_STEP], request, resp)
            parts.append(b"".join(map(encode, items)))
            count += len(items)
            yield None
        parts[0] = b"*%d\r\n" % count
        results = EncodedReply(b"".join(parts))
        if resp == 2:
            return results
    return {"attributes": [], "total_results": total, "format": "STRING", "results": results, "warning": []}
