"""Commands for bitmaps and bit fields."""
