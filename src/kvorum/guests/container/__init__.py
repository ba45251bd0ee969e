"""Builds a container from its settings: LXC, its file systems and templates."""
