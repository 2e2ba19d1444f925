"""Read a workload from logs, tables, data files and running servers."""
