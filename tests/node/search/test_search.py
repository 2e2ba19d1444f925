"""FT.SEARCH and the commands around it, on one node. The expected replies are those of Redis Stack 7.4 unless noted."""

import json
import math
import struct
import subprocess
import sys

import pytest

from hashslot.node.protocol.errors import CommandError
from tests.support.harness import Harness
from tests.support.tools import ROOT


def pack(*numbers, code="f"):
    return struct.pack(f"<{len(numbers)}{code}", *numbers)


def create(arguments, **documents):
    redis = Harness()
    redis.run("FT.CREATE", "i", *arguments.split())
    for key, fields in documents.items():
        if "JSON" in arguments:
            redis.run("JSON.SET", key, "$", json.dumps(fields))
        else:
            redis.run("HSET", key, *[item for pair in fields.items() for item in pair])
    return redis


def find(redis, query, *options, dialect=2):
    """Return the keys of the reply, in order, as one string."""
    total, *keys = redis.query("FT.SEARCH", "i", query, "NOCONTENT", "DIALECT", dialect, *options)
    assert total == len(keys) or "LIMIT" in options
    return b"".join(keys).decode()


@pytest.fixture(scope="module")
def shop():
    return create(
        "SCHEMA title TEXT WEIGHT 2 body TEXT tags TAG INDEXMISSING price NUMERIC place GEO "
        "v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
        a={"title": "Red running shoes", "body": "light and fast", "tags": "Sport, red", "price": 50, "v": pack(0, 0)},
        b={"title": "Blue shoe", "body": "for the runner, red laces", "tags": "sport", "price": 80.5, "v": pack(1, 0)},
        c={"title": "Tea", "body": "GRÜNER tea\\-leaf runs", "tags": "food,a-b", "price": -3, "place": "13.4,52.5"},
        d={"title": "shoes red", "place": "2.35,48.85", "v": pack(3, 4)},
    )


@pytest.mark.parametrize(
    ("query", "keys"),
    [
        ("*", "abcd"), ("shoe", "abd"), ("run", "ac"), ("red shoes", "abd"), ("tea|blue", "bc"), ("shoes -red", ""),
        ("-tea", "abd"), ("tea ~blue", "c"), ("@title:red", "ad"), ("@title|body:laces", "b"), ('"red running"', "a"),
        ('"shoes light fast"', "a"), ('"running red"', ""), ("the", ""), ("the tea", "c"), ("grüner", "c"),
        (r"tea\-leaf", "c"), ("runn*", "ab"), ("*ning", "a"), ("*ace*", "b"), ("w'sh?e'", "b"), ("%tee%", "c"),
        ("%%tee%%", "abcd"), ("@tags:{sport}", "ab"), ("@tags:{RED|food}", "ac"), (r"@tags:{a\-b}", "c"),
        ('@tags:{"a-b"}', "c"), ("@tags:{sp*}", "ab"), ("ismissing(@tags)", "d"), ("@price:[50 +inf]", "ab"),
        ("@price:[(50 inf]", "b"), ("@price:[-3]", "c"), ("@price<50", "c"), ("@price!=50", "bcd"), ("@nothing:tea", ""),
        ("@place:[13 52 100 km]", "c"), ("@place:[13 52 1000 km]", "cd"), ("(red shoes)=>{$slop:0}", "d"),
        ("(red shoes)=>{$inorder:true}", "a"), ("@v:[VECTOR_RANGE 1 $v]", "ab"), ("*=>[KNN 2 @v $v]", "ab"),
        ("(-blue)=>[KNN $k @v $v]", "ad"), ("$word @price:[$k 100]", "ab"), ("", ""),
        ("(the)=>[KNN 2 @v $v]", "ab"), ("@price>.6e2", "b"),
    ],
)  # fmt: skip
def test_query_matches(shop, query, keys):
    assert "".join(sorted(find(shop, query, "PARAMS", 6, "v", pack(0, 0), "k", 2, "word", "shoe"))) == keys


def test_dialect_1_applies_a_negation_and_a_field_to_the_rest_of_the_group(shop):
    assert (find(shop, "-red tea", dialect=1), find(shop, "-red tea")) == ("abcd", "c")
    assert (find(shop, "@title:blue laces", dialect=1), find(shop, "@title:blue laces")) == ("", "b")


@pytest.mark.parametrize(
    ("query", "dialect", "keys"),
    [
        ("@a:red -@b:shoe", 1, ""), ("@a:red (@b:shoe)", 1, "k"), ("@a:(red) (@b:shoe | @b:hat)", 1, "k"),
        ("w'caf?'", 2, "k"), (r'@g:{"C:\temp"}', 2, "k"), ("@b:($v)", 2, "k"), ('@g:{"abc:"*}', 2, "k"),
        ('@g:{*":99-##"}', 2, "k"), ("@a:(red<café)", 2, "k"), ("@l:[0 0 +inf km]", 2, "k"),
        # Redis Stack 7.4 answers these differently.
        ("ΟΔΟΣ*", 2, "k"), ("*ΓΟΣ", 2, "k"), ("@g:{w'th?'}", 2, "k"), (r"w're\*'", 2, ""), ('"red red"', 2, ""),
        (r'"shoe John\ Doe"', 2, "k"), ("-shoes", 2, ""), ("the|the|red", 2, "k"), (r"@g:{C\:\\*}", 2, "k"),
    ],
)  # fmt: skip
def test_scopes_escapes_and_patterns(query, dialect, keys):
    fields = {"a": "red café ΟΔΟΣΤΡΩΜΑ λογος", "b": r"shoe John\ Doe", "g": r"C:\temp,abc:99-##,thé", "l": "179,-80"}
    redis = create("SCHEMA a TEXT b TEXT g TAG l GEO", k=fields)
    assert find(redis, query, "PARAMS", 2, "v", r"John\ Doe", dialect=dialect) == keys


@pytest.mark.parametrize(
    ("options", "keys"),
    [
        ("SORTBY price", "cabd"), ("SORTBY price DESC", "bacd"), ("SORTBY title", "bacd"), ("SORTBY price LIMIT 1 2", "ab"),
        ("SORTBY price FILTER price 0 (80.5", "a"), ("INKEYS 2 b x", "b"), ("GEOFILTER place 2 48 200 km", "d"),
        ("LIMIT 0 0", ""),
    ],
)  # fmt: skip
def test_options_order_and_restrict_the_results(shop, options, keys):
    assert find(shop, "*", *options.split()) == keys


def test_reply_has_the_distance_and_the_returned_fields_in_both_protocols(shop):
    request = ("FT.SEARCH", "i", "*=>[KNN 3 @v $v AS d]", "PARAMS", 2, "v", pack(3, 3.5), "DIALECT", 2, "SORTBY", "d")
    request += ("RETURN", 5, "title", "AS", "t", "d", "price", "LIMIT", 0, 2)
    second = [b"d", b"16.25", b"t", b"Blue shoe", b"price", b"80.5"]
    assert shop.query(*request) == [3, b"d", [b"d", b"0.25", b"t", b"shoes red"], b"b", second]
    shop.run("HELLO", 3)
    reply = shop.query(*request)
    shop.run("HELLO", 2)
    assert reply[b"total_results"] == 3 and list(reply) == b"attributes total_results format results warning".split()
    assert reply[b"results"][0] == {b"id": b"d", b"extra_attributes": {b"d": b"0.25", b"t": b"shoes red"}, b"values": []}


def test_key_can_be_returned_as_a_field(shop):
    assert shop.query("FT.SEARCH", "i", "tea", "RETURN", 1, "__key") == [1, b"c", [b"__key", b"c"]]


def test_stop_word_of_the_index_ends_the_scope_of_a_field_in_dialect_1():
    redis = create("STOPWORDS 1 und SCHEMA t TEXT u TEXT", a={"t": "x the", "u": "y"})
    assert (find(redis, "@t:x und y", dialect=1), find(redis, "@t:x the y", dialect=1)) == ("a", "")


def test_highlighting_marks_words_by_their_stem(shop):
    reply = shop.query("FT.SEARCH", "i", "@title:run", "HIGHLIGHT", "TAGS", "[", "]", "RETURN", 1, "title")
    assert reply == [1, b"a", [b"title", b"Red [running] shoes"]]


def test_default_scorer_is_bm25_with_the_parameters_of_redis_8():
    redis = create("SCHEMA t TEXT", a={"t": "x y y y"}, b={"t": "x x"}, c={"t": "z z z"})
    _, first, high, second, low = redis.query("FT.SEARCH", "i", "x", "NOCONTENT", "WITHSCORES")
    expected = [math.log(1 + 1.5 / 2.5) * 2.2 * f / (f + 1.2 * (0.25 + 0.75 * n / 3)) for f, n in ((2, 2), (1, 4))]
    assert (first, second) == (b"b", b"a") and [float(high), float(low)] == pytest.approx(expected, rel=1e-12)


def test_ties_follow_the_last_write_unless_they_are_ordered_by_key():
    redis = create("SCHEMA n NUMERIC", c={"n": 1}, a={"n": 1}, b={"n": 1})
    assert find(redis, "*") == "cab"
    redis.run("CONFIG", "SET", "search-ties-by-key", "yes")
    assert (find(redis, "*"), find(redis, "*", "SORTBY", "n", "DESC")) == ("abc", "cba")


def test_json_paths_index_each_value_of_an_array():
    redis = create(
        "ON JSON SCHEMA $.t[*] AS t TEXT $.g AS g TAG $.n AS n NUMERIC "
        "$.c[*].v AS v VECTOR FLAT 6 TYPE FLOAT64 DIM 2 DISTANCE_METRIC COSINE",
        a={"t": ["one two", "three"], "g": True, "n": [1, 9], "c": [{"v": [1, 0]}, {"v": [0, 1]}]},
        b={"t": ["two three"], "g": ["x,y", None], "n": 5, "c": [{"v": [1, 1]}]},
        c={"n": "five"},
    )
    queries = ('"two three"', "@g:{true}", r"@g:{x\,y}", "@n:[8 10]", "@n:[2 8]", "*=>[KNN 1 @v $v]")
    assert [find(redis, query, "PARAMS", 2, "v", pack(0, 2, code="d")) for query in queries] == list("bababa")
    assert redis.query("FT.SEARCH", "i", "one", "RETURN", 1, "t")[2] == [b"t", b"one two"]
    assert redis.query("FT.SEARCH", "i", "one", "RETURN", 1, "t", "DIALECT", 3)[2] == [b"t", b'["one two","three"]']
    info = redis.query("FT.INFO", "i")
    assert (info[info.index(b"num_docs") + 1], info[info.index(b"hash_indexing_failures") + 1]) == (2, 1)


def test_aliases_alter_synonyms_and_tag_values():
    redis = create("SCHEMA t TEXT", a={"t": "boy", "g": "x,y"}, b={"t": "child", "g": "y"})
    redis.run("FT.ALIASADD", "other", "i")
    redis.run("FT.ALTER", "other", "SCHEMA", "ADD", "g", "TAG")
    redis.run("FT.SYNUPDATE", "i", "young", "Boy", "child")
    assert (sorted(find(redis, "boy")), find(redis, "@g:{x}")) == (["a", "b"], "a")
    assert redis.query("FT.TAGVALS", "other", "g") == [b"x", b"y"]
    assert redis.query("FT.SYNDUMP", "i") == [b"boy", [b"young"], b"child", [b"young"]]
    redis.query("FT.DROPINDEX", "other", "DD")
    assert (redis.query("FT._LIST"), redis.run("DBSIZE")) == ([], 0)
    assert redis.error("FT.ALIASDEL", "other") == "Alias does not exist"


def test_filter_of_an_index_selects_its_documents():
    assert find(create("FILTER @n>1 SCHEMA n NUMERIC", a={"n": 1}, b={"n": 2}, c={"x": 3}), "*") == "b"


def test_explain_shows_the_tree(shop):
    assert shop.query("FT.EXPLAINCLI", "i", "shoes -@price:[1 (5]") == [
        *(b"INTERSECT {", b"  UNION {", b"    shoes", b"    +shoe(expanded)", b"    shoe(expanded)", b"  }", b"  NOT{"),
        *(b"    NUMERIC {1.000000 <= @price < 5.000000}", b"  }", b"}", b""),
    ]


@pytest.mark.parametrize(
    ("request_text", "error"),
    [
        ("FT.SEARCH x *", "x: no such index"),
        ("FT.INFO x", "Unknown index name"),
        ("FT.DROPINDEX x", "Unknown Index name"),
        ("FT.CREATE i SCHEMA t TEXT", "Index already exists"),
        ("FT.CREATE j SCHEMA t TEXT t TAG", "Duplicate field in schema - t"),
        ("FT.CREATE j SCHEMA t TEXT PHONETIC dm:en", "PHONETIC is not supported"),
        ("FT.SEARCH i * SUMMARIZE", "SUMMARIZE is not supported"),
        ("FT.SPELLCHECK i x", "'FT.SPELLCHECK': it is not supported"),
        ("FT.SEARCH i (a", "Syntax error at offset 1 near a"),
        ("FT.SEARCH i * SORTBY x", "Property `x` not loaded nor in schema"),
        ("FT.SEARCH i $x DIALECT 2", "No such parameter `x`"),
        ("FT.SEARCH i " + "(" * 100, "nested more than 64 levels"),
        ("FT.SEARCH i $x DIALECT 2 PARAMS 2 x " + "\\" * 65537, "65536 backslashes"),
        ("FT.SEARCH i " + "-" * 100, "nested more than 64 levels"),
        ("FT.SEARCH i " + "x," * 3000, "more than 2048 operands"),
        ("FT.SEARCH i " + "a|" * 3000, "more than 2048 operands"),
    ],
    ids=lambda value: value[:30],
)
def test_errors(shop, request_text, error):
    with pytest.raises(CommandError) as caught:
        shop.query(*request_text.split())
    assert error in caught.value.text


def test_expansion_beyond_the_limit_is_an_error_and_not_a_partial_result():
    redis = create("SCHEMA t TEXT", a={"t": "aa1 aa2 aa3"})
    redis.run("FT.CONFIG", "SET", "MAXEXPANSIONS", 2)
    assert redis.query("FT.CONFIG", "GET", "MAXEXP*") == [[b"MAXEXPANSIONS", b"2"]]
    with pytest.raises(CommandError, match="too many terms"):
        find(redis, "aa*")


def test_user_needs_read_access_to_the_prefixes():
    redis = create("PREFIX 1 a SCHEMA t TEXT", a={"t": "x"})
    redis.run("ACL", "SETUSER", "wide", "on", "nopass", "+@all", "%R~a*")
    redis.run("ACL", "SETUSER", "narrow", "on", "nopass", "+@all", "~ab*")
    redis.run("AUTH", "wide", "-")
    assert find(redis, "x") == "a"
    redis.run("AUTH", "narrow", "-")
    with pytest.raises(CommandError, match="NOPERM"):
        find(redis, "x")


def test_node_without_an_index_imports_no_implementation_of_search():
    code = (
        "import sys; from tests.support.harness import Harness; Harness().run('HSET', 'k', 'f', 1);"
        "parts = 'node.search.', 'queries.search', 'queries.aggregation', 'Stemmer';"
        "print(*sorted(name.rpartition('.')[2] for name in sys.modules if any(part in name for part in parts)))"
    )
    imported = subprocess.run([sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    assert imported.split() == ["aggregation", "cursors", "loading", "state"]
