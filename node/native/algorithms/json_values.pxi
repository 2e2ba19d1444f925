# Native versions of the loops over JSON values and text. node/types/documents/json.py and json_path.py document them.

cdef Py_ssize_t JSON_SHALLOW_MAX = 64


cdef inline bint is_json_container(value) noexcept:
    return type(value) is list or type(value) is dict


cdef Py_ssize_t measure_json_depth(value) except -1:
    """Return how deeply arrays and objects nest in the container `value`. orjson has bounded that."""
    cdef Py_ssize_t depth = 0
    if type(value) is list:
        for child in <list>value:
            if is_json_container(child):
                depth = max(depth, measure_json_depth(child))
    else:
        for child in (<dict>value).values():
            if is_json_container(child):
                depth = max(depth, measure_json_depth(child))
    return depth + 1


def measure_depth(value):
    return measure_json_depth(value) if is_json_container(value) else 0


cdef Py_ssize_t count_json_values(value, Py_ssize_t count, Py_ssize_t limit, Py_ssize_t depth) except -1:
    """Return `count` plus the descendants of the container `value`, which is nested `depth` deep, or more than `limit`."""
    count = count + len(value) if depth < JSON_SHALLOW_MAX else limit + 1
    if type(value) is list:
        for child in <list>value:
            if count > limit:
                break
            if is_json_container(child):
                count = count_json_values(child, count, limit, depth + 1)
    else:
        for child in (<dict>value).values():
            if count > limit:
                break
            if is_json_container(child):
                count = count_json_values(child, count, limit, depth + 1)
    return count


def count_values_up_to(value, Py_ssize_t limit):
    return count_json_values(value, 1, limit, 1) if is_json_container(value) else 1


def follow_keys(match_class, value, tuple keys not None):
    cdef Py_ssize_t index
    match = match_class(value, "", None)
    for key in keys:
        if type(key) is str:
            if type(value) is not dict or key not in <dict>value:
                return []
            value = (<dict>value)[key]
        else:
            if type(value) is not list:
                return []
            index = key
            key = index = index if index >= 0 else max(0, len(<list>value) + index)
            if index >= len(<list>value):
                return []
            value = (<list>value)[index]
        match = match_class(value, key, match)
    return [match]


cdef const char *skip_json_string(const char *text) noexcept:
    """Return the address after the string whose opening quote is at `text`."""
    text += 1
    while text[0] and text[0] != c'"':
        text += 2 if text[0] == c"\\" and text[1] else 1
    return text + (text[0] != 0)


cdef const char *skip_json_value(const char *text) noexcept:
    """Return the address of the comma, closing bracket or NUL after the compact value or member at `text`."""
    cdef int depth = 0
    while text[0] and (depth or text[0] not in b",]}"):
        if text[0] == c'"':
            text = skip_json_string(text)
        else:
            depth += (text[0] in b"[{") - (text[0] in b"]}")
            text += 1
    return text


cdef const char *find_json_child(const char *text, key) except? NULL:
    """Return the address of the value with the plain name or the index `key` in the compact value at `text`, or NULL."""
    cdef bint is_name = type(key) is str
    cdef bytes name = (<str>key).encode() if is_name else b""
    cdef Py_ssize_t size = len(name), index = -1 if is_name else key
    if text[0] != (c"{" if is_name else c"[") or text[1] in b"]}":
        return NULL
    while index != 0:
        if is_name and not strncmp(text + 2, name, size) and text[2 + size] == c'"':
            return text + size + 4
        text, index = skip_json_value(text + 1), index - 1
        if text[0] != c",":
            return NULL
    return text + 1


def find_text(bytes document not None, tuple keys not None):
    cdef const char *text = document
    for key in keys:
        text = find_json_child(text, key)
        if text == NULL:
            return None
    return text[: skip_json_value(text) - text]
