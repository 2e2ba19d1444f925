"""The commands that create, change and describe indexes (https://redis.io/docs/latest/commands/?group=search)."""

from hashslot.node.commands.query_runner import run_query
from hashslot.node.commands.search.catalog import change_catalog, check_index_access, find_index, refresh_catalog
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, OrderedSet, Reply
from hashslot.node.protocol.steps import Steps
from hashslot.node.settings.config import ConfigError
from hashslot.node.settings.module_arguments import format_search_option, translate_arguments
from hashslot.node.settings.setting_types import to_bytes, to_text
from hashslot.node.state.context import Context
from hashslot.node.text.glob import match

group = CommandGroup("module")

_ACL = ("search",)
_UNKNOWN_INDEX = "Unknown index name"

_CATALOG_COMMANDS = (
    (
        "FT.CREATE index argument [argument ...]",
        -5,
        "Creates an index of the hashes or JSON documents with certain prefixes.",
    ),
    ("FT.ALTER index [SKIPINITIALSCAN] SCHEMA ADD argument [argument ...]", -5, "Adds fields to an index."),
    ("FT.DROPINDEX index [DD]", -2, "Drops an index, and with DD deletes its documents."),
    ("FT.DROP index [KEEPDOCS]", -2, "Drops an index, and deletes its documents unless KEEPDOCS is given."),
    ("FT.ALIASADD alias index", 3, "Adds another name for an index."),
    ("FT.ALIASUPDATE alias index", 3, "Adds an alias, or moves it to another index."),
    ("FT.ALIASDEL alias", 2, "Removes an alias."),
    ("FT.SYNUPDATE index group [SKIPINITIALSCAN] term [term ...]", -4, "Adds terms to a group of synonyms."),
    ("FT._CREATEIFNX index argument [argument ...]", -5, "FT.CREATE, as Redis sends it to replicas."),
    (
        "FT._ALTERIFNX index [SKIPINITIALSCAN] SCHEMA ADD argument [argument ...]",
        -5,
        "FT.ALTER, as Redis sends it to replicas.",
    ),
    ("FT._DROPINDEXIFX index [option]", -2, "FT.DROPINDEX, as Redis sends it to replicas."),
    ("FT._DROPIFX index [option]", -2, "FT.DROP, as Redis sends it to replicas."),
    ("FT._ALIASADDIFNX alias index", 3, "FT.ALIASADD, as Redis sends it to replicas."),
    ("FT._ALIASDELIFX alias", 2, "FT.ALIASDEL, as Redis sends it to replicas."),
)
for _syntax, _arity, _summary in _CATALOG_COMMANDS:
    _frees = "DROP" in _syntax or "ALIASDEL" in _syntax
    group.command(
        _syntax,
        arity=_arity,
        flags=Flag.WRITE if _frees else Flag.WRITE | Flag.DENYOOM,
        acl=(*_ACL, "dangerous") if "DROP" in _syntax else _ACL,
        since="2.0.0",
        is_forwarded=True,
        summary=_summary,
        complexity="O(N) for N keys, in the background.",
    )(change_catalog)


@group.command("FT._LIST", arity=1, flags=Flag.READONLY, acl=_ACL, since="2.0.0", summary="Lists the names of all indexes.")
def ft_list(ctx: Context, args: Args) -> Reply:
    node = ctx.node

    def list_names() -> Steps[Reply]:
        """Fetch the cluster's newest index definitions if necessary, and return the names of all search indexes."""
        yield from refresh_catalog(node)
        return OrderedSet(() if node.search.indexer is None else node.search.indexer.indexes)

    return run_query(ctx, list_names(), node.config.search_timeout)


@group.command("FT.INFO index", arity=2, flags=Flag.READONLY, acl=_ACL, since="1.0.0", summary="Describes an index.")
def ft_info(ctx: Context, args: Args) -> Reply:
    node, client, resp = ctx.node, ctx.client, ctx.client.resp

    def report() -> Steps[Reply]:
        """Look up the index, check the user's access, and return the FT.INFO reply, combined from all shards."""
        index = yield from find_index(node, args[1], _UNKNOWN_INDEX)
        check_index_access(node, client, index)
        from hashslot.node.queries.search.reports import report_index

        return (yield from report_index(node.shard, index, resp))

    return run_query(ctx, report(), node.config.search_timeout)


@group.command(
    "FT.TAGVALS index field",
    arity=3,
    flags=Flag.READONLY,
    acl=(*_ACL, "dangerous"),
    since="1.0.0",
    summary="Lists the distinct tags of a field.",
    complexity="O(N) for N tags.",
)
def ft_tagvals(ctx: Context, args: Args) -> Reply:
    node, client = ctx.node, ctx.client

    def report() -> Steps[Reply]:
        """Look up the index, check the user's access, and return the TAG field's values from all shards (FT.TAGVALS)."""
        index = yield from find_index(node, args[1], "Unknown Index name")
        check_index_access(node, client, index)
        from hashslot.node.queries.search.reports import list_tags

        return (yield from list_tags(node.shard, index, args[2]))

    return run_query(ctx, report(), node.config.search_timeout)


@group.command(
    "FT.SYNDUMP index",
    arity=2,
    flags=Flag.READONLY,
    acl=_ACL,
    since="1.2.0",
    summary="Lists the synonym groups of each term.",
    complexity="O(N) for N terms.",
)
def ft_syndump(ctx: Context, args: Args) -> Reply:
    node, client = ctx.node, ctx.client

    def report() -> Steps[Reply]:
        """Look up the index, check the user's access, and return FT.SYNDUMP's map from terms to their synonym groups."""
        index = yield from find_index(node, args[1], _UNKNOWN_INDEX)
        check_index_access(node, client, index)
        return dict(index.definition.synonyms)

    return run_query(ctx, report(), node.config.search_timeout)


_LISTED_OPTIONS = (
    "CURSOR_MAX_IDLE", "DEFAULT_DIALECT", "DEFAULT_SCORER", "INDEX_CURSOR_LIMIT", "MAXAGGREGATERESULTS", "MAXEXPANSIONS",
    "MAXPREFIXEXPANSIONS", "MAXSEARCHRESULTS", "MINPREFIX", "TIMEOUT",
)  # fmt: skip
"""The options that a pattern of FT.CONFIG GET finds. Those without effect need their exact name."""


@group.command(
    "FT.CONFIG <GET | SET> option [value]",
    arity=-3,
    flags=Flag.ADMIN,
    acl=_ACL,
    since="1.0.0",
    summary="Reads or changes a search setting of this node.",
)
def ft_config(ctx: Context, args: Args) -> Reply:
    config, action, option = ctx.config, args[1].upper(), args[2].upper()
    if action == b"GET":
        names = [name for name in _LISTED_OPTIONS if match(option, name.encode())] or [to_text(option)]
        values = {
            to_bytes(name): to_bytes(text) for name in names if (text := format_search_option(config, name)) is not None
        }
        return values if ctx.client.resp == 3 else [list(pair) for pair in values.items()]
    if action != b"SET" or len(args) != 4:
        raise CommandError("ERR FT.CONFIG takes GET and an option, or SET, an option and a value")
    setting, value = next(translate_arguments("search", [to_text(option), to_text(args[3])], has_flags=False))
    if setting is None:
        raise CommandError("Invalid option")
    try:
        config.set_many({setting.name: value})
    except ConfigError as error:
        raise CommandError(str(error)) from None
    return OK


def _refuse(ctx: Context, args: Args) -> Reply:
    """Handle a command of Redis's search that hashslot lacks: always raise CommandError."""
    name = args[0].upper().decode()  # Clients detect a missing feature by the start of this error.
    raise CommandError(f"ERR unknown command '{name}': it is not supported by hashslot's search. See docs/compatibility.md")


for _name in ["ADD", "DEL", "GET", "MGET", "SYNADD", "HYBRID", "PROFILE", "SPELLCHECK", "DICTADD", "DICTDEL", "DICTDUMP"]:
    group.command(
        f"FT.{_name} [argument ...]", arity=-1, acl=_ACL, since="1.0.0", summary="Always fails: it is not supported."
    )(_refuse)
