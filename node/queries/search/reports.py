"""FT.INFO and FT.TAGVALS, which report on an index across all shards. No I/O."""

from typing import Any, ClassVar

from msgspec import Struct

from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.resp import OrderedSet, Reply
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.local_shard import LocalShard
from hashslot.node.queries.search.rows import merge_rows
from hashslot.node.queries.search.selection import PreparedQuery, Selection, gather_from_index
from hashslot.node.queries.tasks import KeyScope
from hashslot.node.search.index import IndexingFailures, SearchIndex
from hashslot.node.search.indexer import Accepts
from hashslot.node.search.options import QueryOptions
from hashslot.node.search.schema import FieldKind, Schema, SchemaField
from hashslot.node.search.text import DEFAULT_STOP_WORDS

_MB = 1 << 20
_ABSENT_SIZES = ("offset_vectors_sz_mb", "key_table_size_mb", "offsets_per_term_avg", "offset_bits_per_record_avg")
"""Clients read these, which describe structures that only Redis has."""
_SHOWN_OPTIONS = (b"NOFREQS", b"NOFIELDS", b"NOOFFSETS", b"NOHL", b"MAXTEXTFIELDS")
_SHOWN_FLAGS = (
    b"CASESENSITIVE",
    b"SORTABLE",
    b"UNF",
    b"NOSTEM",
    b"NOINDEX",
    b"WITHSUFFIXTRIE",
    b"INDEXEMPTY",
    b"INDEXMISSING",
)

Failure = tuple[bytes | None, int, bytes, bytes]
"""A field name (None for all fields), the number of failures, and the last reason and key."""


def _select_everything(
    shard: LocalShard, name: bytes, fingerprint: bytes, scope: KeyScope, *fields: bytes, accepts: Accepts | None = None
) -> Steps[Selection]:
    """Start the query `*` on the index `name`, limited to the keys in `scope`, and return its `Selection`.

    `fields` are the fields that the caller will read.
    """
    prepared = PreparedQuery(
        QueryOptions(name, b"*", 2, 0, "DOCSCORE"),
        needs_scores=False,
        ties_by_key=False,
        fingerprint=fingerprint,
        read_fields=[*fields],
    )
    return Selection.start(shard, prepared, scope, is_scored=False, accepts=accepts)


class IndexUsage(Struct):
    """The size of an index on one node. Only `documents` is limited to the keys for which the node answers."""

    node_id: str
    documents: int
    sizes: dict[str, int]
    failures: list[Failure]
    progress: float = 1.0


class UsageTask(Struct):
    """Measures an index on a shard. It `waits` for the scan if the coordinator's release reports no progress."""

    result_type: ClassVar[Any] = IndexUsage

    index: bytes
    fingerprint: bytes = b""
    waits: bool = True

    def run(self, shard: LocalShard, scope: KeyScope) -> Steps[IndexUsage]:
        """Return this shard's part of FT.INFO: the index's sizes, its indexing failures, and the progress of any build."""
        accepts = Accepts.LATEST if self.waits else Accepts.INCOMPLETE
        selection = yield from _select_everything(shard, self.index, self.fingerprint, scope, accepts=accepts)
        count, index = (yield from selection.collect_statistics()).document_count, selection.index
        inverted = [index.text, *index.tags.values()]
        sizes = {
            "max_doc_id": index.documents.end,
            "num_terms": len(index.text),
            "num_records": sum([table.record_count for table in inverted] + list(map(len, index.numbers.values()))),
            "inverted_sz_mb": sum([table.count_bytes() for table in inverted]),
            "vector_index_sz_mb": sum([table.count_bytes() for table in index.vectors.values()]),
            "doc_table_size_mb": index.documents.count_bytes(),
            "sortable_values_size_mb": sum([column.size for column in index.columns.values()]),
            "total_index_memory_sz_mb": index.count_bytes(),
            "number_of_uses": index.uses,
            "vectors_to_link": sum([table.linkable_count for table in index.vectors.values()]),
        }
        failures = [
            (name, each.count, each.reason.encode("utf-8", "surrogateescape"), each.key)
            for name, each in index.failures.items()
        ]
        node_id = "" if shard.core.cluster is None else shard.core.cluster.myself.id
        return IndexUsage(node_id, count, sizes, failures, selection.measure_progress())


def _as_status(text: bytes) -> str | bytes:
    """Return `text` as a simple string, unless it has a line break."""
    return text if b"\r" in text or b"\n" in text else text.decode("utf-8", "surrogateescape")


def _describe_field(field: SchemaField, resp: int) -> Reply:
    """Return the entry of `field` in FT.INFO's `attributes`."""
    entry: dict[str, Reply] = {
        "identifier": _as_status(field.path),
        "attribute": _as_status(field.name),
        "type": field.kind.value,
    }
    if field.kind is FieldKind.TEXT:
        entry["WEIGHT"] = field.weight
    elif field.kind is FieldKind.TAG:
        entry["SEPARATOR"] = _as_status(field.separator)
    elif (layout := field.vector) is not None:
        entry |= {"algorithm": "HNSW" if layout.links else "FLAT", "data_type": layout.type, "dim": layout.dimensions}
        entry["distance_metric"] = layout.metric
        if layout.links:
            entry |= {"M": layout.links, "ef_construction": layout.build_effort}
    flags = [flag.decode() for flag in _SHOWN_FLAGS if flag in field.flags]
    return {**entry, "flags": flags} if resp == 3 else [*[item for pair in entry.items() for item in pair], *flags]


def _describe_definition(schema: Schema) -> Reply:
    """Return FT.INFO's `index_definition`."""
    special = {option.decode().lower(): _as_status(path) for option, path in schema.special_fields.items()}
    entries = {
        "key_type": "JSON" if schema.on_json else "HASH",
        "prefixes": list(map(_as_status, schema.prefixes)),
        "filter": _as_status(schema.filter) or None,
        "default_language": None if schema.language == "english" else schema.language,
        "language_field": special.get("language_field"),
        "default_score": schema.score,
        "score_field": special.get("score_field"),
        "payload_field": special.get("payload_field"),
    }
    return {name: value for name, value in entries.items() if value is not None}


def _describe_failures(failures: list[Failure], name: bytes | None) -> dict[str, Reply]:
    """Return FT.INFO's `Index Errors` section for the field `name`, or for the whole index if `name` is None."""
    own, none = [failure for failure in failures if failure[0] == name], IndexingFailures()
    reason, key = own[-1][2:] if own else (none.reason.encode(), none.key)
    return {
        "indexing failures": sum(failure[1] for failure in own),
        "last indexing error": _as_status(reason),
        "last indexing error key": key,
    }


def report_index(shard: LocalShard, index: SearchIndex, resp: int) -> Steps[Reply]:
    """Return the reply to FT.INFO, combined from all shards. It waits for an index build only if that is short."""
    shards = yield from gather_from_index(shard, index, UsageTask(index.name, index.fingerprint, waits=False))
    nodes, schema = {answer.node_id: answer for answer in shards}.values(), index.schema
    failures = [failure for each in nodes for failure in each.failures]
    count = sum(answer.documents for answer in shards)
    sizes = {name: sum(each.sizes[name] for each in nodes) for name in shards[0].sizes}
    reply: dict[str, Reply] = {
        "index_name": _as_status(index.name),
        "index_options": [option.decode() for option in _SHOWN_OPTIONS if option in schema.flags],
        "index_definition": _describe_definition(schema),
        "attributes": [_describe_field(field, resp) for field in schema.fields.values()],
        "num_docs": count,
        **{name: size / _MB if name.endswith("_mb") else size for name, size in sizes.items()},
        **dict.fromkeys(_ABSENT_SIZES, 0.0),
        "records_per_doc_avg": sizes["num_records"] / (count or 1),
        "bytes_per_record_avg": sizes["inverted_sz_mb"] / (sizes["num_records"] or 1),
        "hash_indexing_failures": _describe_failures(failures, None)["indexing failures"],
        "indexing": int(any(answer.progress < 1 for answer in shards)),
        "percent_indexed": sum(answer.progress for answer in shards) / len(shards),
        "cleaning": 0,
    }
    if schema.stop_words is not DEFAULT_STOP_WORDS:
        reply["stopwords_list"] = sorted(schema.stop_words)
    reply["Index Errors"] = _describe_failures(failures, None)
    reply["field statistics"] = [
        {
            "identifier": _as_status(field.path),
            "attribute": _as_status(name),
            "Index Errors": _describe_failures(failures, name),
        }
        for name, field in schema.fields.items()
    ]
    return reply


class TagsTask(Struct):
    """Lists the tags of a field on a shard."""

    result_type: ClassVar[Any] = list[list[bytes]]

    index: bytes
    field: bytes
    fingerprint: bytes = b""

    def run(self, shard: LocalShard, scope: KeyScope) -> Steps[list[list[bytes]]]:
        """Return this shard's part of FT.TAGVALS: the tags of the documents in `scope`, as several sorted lists."""
        selection = yield from _select_everything(shard, self.index, self.fingerprint, scope, self.field)
        if (table := selection.index.tags.get(self.field)) is None:
            raise CommandError("Not a tag field" if self.field in selection.index.schema.fields else "No such field")
        cursor, runs = None, []
        while True:
            cursor, tags = table.scan_terms(b"", cursor, 256)
            own = []
            for tag in sorted(tags):
                if (yield from selection.has_term(table, tag)):
                    own.append(tag)
            runs.append(own)
            if cursor is None:
                return runs
            yield from selection.pause()


def list_tags(shard: LocalShard, index: SearchIndex, field: bytes) -> Steps[Reply]:
    """Return the reply to FT.TAGVALS, in order."""
    shards = yield from gather_from_index(shard, index, TagsTask(index.name, field, index.fingerprint))
    runs: list[Any] = [run for runs in shards for run in runs]
    return OrderedSet(dict.fromkeys((yield from merge_rows(runs, 1 << 62))))
