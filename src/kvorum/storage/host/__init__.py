"""Helpers that inspect this node: its mounts, its processes, and file systems that may hang."""
