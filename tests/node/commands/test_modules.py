"""MODULE lists the built-in modules and cannot load others."""

from tests.support.harness import Harness


def test_built_in_modules_are_listed() -> None:
    redis = Harness()
    listed = {module[b"name"]: module[b"ver"] for module in redis.run("MODULE", "LIST")}
    assert listed.keys() == {b"ReJSON", b"bf", b"timeseries", b"vectorset", b"search"}
    info = redis.run("INFO", "modules").text.decode()
    assert all(f"module:name={name.decode()},ver={version}," in info for name, version in listed.items())


def test_modules_cannot_be_loaded_or_unloaded() -> None:
    redis = Harness()
    for request in (("LOAD", "/x.so"), ("LOADEX", "/x.so", "ARGS", "1"), ("UNLOAD", "bf")):
        assert "built in" in redis.error("MODULE", *request)
