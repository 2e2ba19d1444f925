"""Access control lists (ACL): users, their rules, permission checks and ACL LOG."""
