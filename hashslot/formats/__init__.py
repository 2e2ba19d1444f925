"""The input and output formats that several tools share."""
