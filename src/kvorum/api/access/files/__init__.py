"""The files with users, permissions and secrets. Each has a pure parser and renderer."""
