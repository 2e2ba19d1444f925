"""A redisvl index with vector, filter, count and text queries."""

from array import array

from checks import CLUSTERED, URL, ok
from redis import Redis, RedisCluster
from redisvl.index import SearchIndex
from redisvl.query import CountQuery, FilterQuery, VectorQuery
from redisvl.query.filter import Num, Tag, Text

# Like redisvl's own clients: on a cluster, it cannot read FT.INFO in RESP3.
client = (RedisCluster if CLUSTERED else Redis).from_url(URL, protocol=2)
fields = [
    {"name": "id", "type": "tag"},
    {"name": "kind", "type": "tag"},
    {"name": "size", "type": "numeric"},
    {"name": "text", "type": "text"},
    {"name": "v", "type": "vector", "attrs": {"dims": 2, "algorithm": "hnsw", "distance_metric": "l2"}},
]
index = SearchIndex.from_dict({"index": {"name": "items", "prefix": "item"}, "fields": fields}, redis_client=client)
index.create(overwrite=True)
items = [
    {
        "id": str(n),
        "kind": ("even", "odd")[n % 2],
        "size": n,
        "text": f"word{n % 10} things",
        "v": array("f", [n, 0]).tobytes(),
    }
    for n in range(100)
]
index.load(items, id_field="id")

nearest = index.query(VectorQuery([50.1, 0], "v", ["size"], filter_expression=Tag("kind") == "odd", num_results=3))
ok("the nearest odd items come from all shards", [item["size"] for item in nearest] == ["51", "49", "53"])
ok("items are counted", index.query(CountQuery((Num("size") >= 40) & (Text("text") % "word3"))) == 6)
page = index.query(FilterQuery(Text("text") % "thing", ["size"], num_results=100, sort_by="size"))
ok("a stem matches every item, in order", [int(item["size"]) for item in page] == list(range(100)))
ok(
    "the schema is read back",
    SearchIndex.from_existing("items", redis_client=client).schema.field_names == index.schema.field_names,
)
index.delete(drop=True)
ok("the index is dropped with its documents", not index.exists() and not client.exists("item:1"))
