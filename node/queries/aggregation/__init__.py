"""FT.AGGREGATE: its plan, the steps that run on batches of rows, and cursors."""
