"""Requests that make a standalone node import a part of its code, by the name of that part."""

_CREATE_INDEX = ("FT.CREATE", "books", "SCHEMA", "title", "TEXT")

FIRST_REQUESTS = {
    "scripts": [("EVAL", "return cjson.encode(redis.call('PING'))", 0)],
    "functions": [("FUNCTION", "LOAD", "#!lua name=a\nredis.register_function('f', function() return 1 end)")],
    "JSON": [("JSON.SET", "j", "$", '[{"a":"x"}]'), ("JSON.GET", "j", '$[?(@.a =~ "^x")]')],
    "checksums": [("SET", "s", "1"), ("DIGEST", "s"), ("DUMP", "s")],
    "arrays": [("ARSET", "a", 0, "1.5"), ("ARGREP", "a", 0, 1, "RE", "^1"), ("AROP", "a", 0, 1, "SUM")],
    "vector filters": [
        ("VADD", "v", "VALUES", 2, 1, 0, "e", "SETATTR", '{"n":1}'),
        ("VSIM", "v", "ELE", "e", "FILTER", ".n == 1"),
    ],
    "search": [_CREATE_INDEX, ("HSET", "h", "title", "running"), ("FT.SEARCH", "books", "run"), ("FT.DROPINDEX", "books")],
    "aggregation": [_CREATE_INDEX, ("FT.AGGREGATE", "books", "*", "APPLY", "1+1", "AS", "n"), ("FT.INFO", "books")],
    "the script debugger": [("SCRIPT", "DEBUG", "SYNC"), ("EVAL", "return 1", 0)],
}
