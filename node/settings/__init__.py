"""Server settings. Each is declared once, with its type, bounds and default, in a class for its topic.

`config.Config` inherits from these classes; no other code uses them directly.
"""
