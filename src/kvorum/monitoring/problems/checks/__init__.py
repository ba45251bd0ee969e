"""The checks of the node itself: its name, clock, file systems, ports, storages and packages.

Each module has pure functions that judge facts, and an async function ``check`` that gathers the facts.
"""
