"""Text parsing and formatting: numbers, quoted arguments, patterns and command syntax."""
