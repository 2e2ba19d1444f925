"""Parse the redis.conf settings that commands and pytest take as options. No I/O."""

import re


def parse_setting(text: str) -> tuple[str, str]:
    """Parse `name=value`, or `name value` as in redis.conf. The name is returned in lower case, with hyphens.

    Raises: ValueError if the name or the value is missing.
    """
    name, *rest = re.split(r"\s*=\s*|\s+", text.strip(), maxsplit=1)
    if not name or not rest:
        raise ValueError(f"{text!r} has no {'value' if name else 'name'}. Use NAME=VALUE, such as maxclients=100.")
    name, value = name.lower().replace("_", "-"), rest[0]
    has_several_values = name == "rename-command" and re.search(r"[\"']\s+[\"']", value[1:-1])
    if len(value) > 1 and value[0] == value[-1] and value[0] in "\"'" and not has_several_values:
        value = value[1:-1]
    return name, value
