"""Migrates guests between nodes: the sequence of steps, the source's side and the target's side."""
