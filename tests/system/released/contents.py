"""The requests that created the data in the stored files. The tests replay them to get the expected values."""

YEAR_2100_MS = 4_102_444_800_000

STANDALONE: list[list[object]] = [
    ["SET", "text", "caf\u00e9"],
    ["SET", "number", -1234567890123],
    ["SET", b"\xff\x00odd", b"\x00\xc0\xc1\xff"],
    ["SET", "repeated", "abcdefgh" * 100],
    ["SET", "expires", "in 2100", "PXAT", YEAR_2100_MS],
    ["HSET", "hash", "field", "value", "count", 7, b"\xc1", b"\xff"],
    ["HSET", "table", *[word for number in range(600) for word in (f"field:{number}", number % 10)]],
    ["HSET", "fields that expire", "one", 1, "two", 2],
    ["HPEXPIREAT", "fields that expire", YEAR_2100_MS, "FIELDS", 1, "one"],
    ["RPUSH", "list", "a", "b", 3, ""],
    ["RPUSH", "quicklist", *["element " * 10 + str(number) for number in range(150)]],
    ["SADD", "intset", 5, -3, 70000],
    ["SADD", "set", "one", "two", 3],
    ["SADD", "hashtable", *[f"m{number}" for number in range(200)]],
    ["ZADD", "zset", 1.5, "half", "-inf", "low", 3, "three"],
    ["ZADD", "skiplist", *[word for number in range(200) for word in (number / 4, f"m{number}")]],
    ["XADD", "stream", "5-1", "field", "value"],
    ["XADD", "stream", "6-1", "field", "other", "more", "fields"],
    ["XGROUP", "CREATE", "stream", "readers", "0"],
    ["XREADGROUP", "GROUP", "readers", "someone", "COUNT", 1, "STREAMS", "stream", ">"],
    ["PFADD", "hyperloglog", "a", "b", "c"],
    ["JSON.SET", "json", "$", '{"name": "caf\u00e9", "list": [1, 2.5, null, true]}'],
    ["BF.RESERVE", "bloom", 0.01, 50],
    ["BF.ADD", "bloom", "member"],
    ["CF.RESERVE", "cuckoo", 50],
    ["CF.ADD", "cuckoo", "member"],
    ["CMS.INITBYDIM", "count-min", 20, 3],
    ["CMS.INCRBY", "count-min", "member", 4],
    ["TOPK.RESERVE", "top-k", 2, 8, 3, 0.9],
    ["TOPK.ADD", "top-k", "member", "member", "other"],
    ["TDIGEST.CREATE", "t-digest", "COMPRESSION", 20],
    ["TDIGEST.ADD", "t-digest", 1, 2, 3, 4],
    ["SELECT", 3],
    ["SET", "in database 3", "text"],
]

CLUSTER: list[list[object]] = [["SET", f"key:{number}", f"value {number}"] for number in range(40)]

EXTRA_QUERIES: dict[str, list[list[object]]] = {
    "hashtable": [["SCARD", "hashtable"], ["SISMEMBER", "hashtable", "m7"]],
    "fields that expire": [["HPEXPIRETIME", "fields that expire", "FIELDS", 2, "one", "two"]],
    "stream": [["XRANGE", "stream", "-", "+"], ["XPENDING", "stream", "readers"], ["XINFO", "GROUPS", "stream"]],
    "bloom": [["BF.EXISTS", "bloom", "member"], ["BF.INFO", "bloom"]],
    "cuckoo": [["CF.EXISTS", "cuckoo", "member"], ["CF.INFO", "cuckoo"]],
    "count-min": [["CMS.QUERY", "count-min", "member"], ["CMS.INFO", "count-min"]],
    "top-k": [["TOPK.LIST", "top-k", "WITHCOUNT"], ["TOPK.INFO", "top-k"]],
    "t-digest": [["TDIGEST.QUANTILE", "t-digest", 0.5], ["TDIGEST.INFO", "t-digest"]],
}
"""Queries used instead of comparing DUMP, for keys whose serialized order or form may differ."""

SEARCH_AND_SERIES = [
    "FT.CREATE books PREFIX 1 book: SCHEMA title TEXT year NUMERIC SORTABLE",
    *[f"HSET book:{n} title {('boy', 'child', 'sea')[n % 3]} year {2000 + n} genre g{n % 2}" for n in range(12)],
    "FT.SUGADD titles harbour 2 PAYLOAD first",
    "TS.CREATE {b}raw CHUNK_SIZE 48 LABELS room hall",
    "TS.CREATE {b}hourly LABELS room hall",
    "TS.CREATERULE {b}raw {b}hourly AGGREGATION avg 1000",
    "TS.MADD " + " ".join(f"{{b}}raw {n * 3} {n / 7}" for n in range(1, 3000)),
    "BGREWRITEAOF",
    "FT.ALTER books SCHEMA ADD genre TAG",
    "FT.SYNUPDATE books young boy child",
    "FT.ALIASADD library books",
    "FT.CREATE places ON JSON PREFIX 1 place: SCHEMA $.at AS at VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2",
    *[f'JSON.SET place:{n} $ {{"at":[{n * 5}]}}' for n in range(6)],
    "FT.SUGADD titles harvest 3",
    "TS.ADD a 5 1.5 RETENTION 1000 LABELS room attic",
]
SEARCH_AND_SERIES_QUERIES = [
    "FT._LIST",
    "FT.SEARCH library boy SORTBY year",
    "FT.AGGREGATE books * GROUPBY 1 @genre REDUCE SUM 1 @year",
    "FT.SEARCH places '*=>[KNN 2 @at $v]' PARAMS 2 v AAAA DIALECT 2",
    "FT.SUGGET titles har WITHSCORES WITHPAYLOADS",
    "TS.MRANGE - + LATEST WITHLABELS AGGREGATION sum 2000 FILTER room=(hall,attic)",
    "TS.RANGE {b}raw - + AGGREGATION count 100000",
    "TS.GET {b}hourly LATEST",
]

MIGRATED_TAGS = ("b", "f", "j", "n", "s", "w")
"""Hash tags whose slots the first of three shards owned at first."""
MIGRATED_STRINGS = {f"{{{tag}}}:{number}": f"{tag} {number}" for tag in MIGRATED_TAGS for number in range(6)} | {
    key: value for _, key, value in CLUSTER
}
MIGRATED_STREAM, MIGRATED_STREAM_IDS = "{b}:stream", [f"{number}-1" for number in range(1, 1101)]
"""A value so large that an atomic migration sends it as RESTORE-CHUNK."""

EVERY_TYPE: list[list[object]] = [
    *STANDALONE[: STANDALONE.index(["SELECT", 3])],
    ["ARSET", "array", 1000, "far", "further"],
    ["VADD", "vectors", "VALUES", 2, 3, 4, "member", "NOQUANT", "SETATTR", '{"year": 2000}'],
    ["FT.SUGADD", "titles", "harbour", 2, "PAYLOAD", "first"],
    ["TS.ADD", "{b}series", 5, 1.5, "LABELS", "room", "attic"],
    ["FT.CREATE", "books", "PREFIX", 1, "book:", "SCHEMA", "year", "NUMERIC", "SORTABLE"],
    *[["HSET", f"book:{number}", "year", 2000 + number] for number in range(6)],
]
AFTER_REWRITE: list[list[object]] = [
    *[["PEXPIREAT", key, YEAR_2100_MS + number] for number, key in enumerate(("list", "json", "stream", "{b}series"))],
    ["RPUSH", "list", "once"],
    ["INCR", "number"],
    ["DEL", "book:0"],
    ["TS.ADD", "{b}series", 6, 2.5],
]
LIBRARY = "#!lua name=greetings\nredis.register_function('greet', function() return 'hello' end)"
