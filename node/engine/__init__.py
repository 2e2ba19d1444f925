"""The path of a request from bytes to reply: parser, executor, keyspace and reply encoding."""
