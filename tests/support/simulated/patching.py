"""Changes the product's code for the rest of this process, which plays one plan."""

import sys
from importlib import import_module


def replace_everywhere(module_name: str, name: str, value: object) -> None:
    """Replace a module's attribute, which must exist, there and in every module of hashslot that has imported it."""
    original = getattr(import_module(module_name), name)
    for other_name, module in list(sys.modules.items()):
        may_import = other_name.startswith("hashslot.") and not name.startswith("_")
        if (may_import or other_name == module_name) and vars(module).get(name) is original:
            setattr(module, name, value)
