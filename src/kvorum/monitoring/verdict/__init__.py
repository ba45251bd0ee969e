"""Judges and sets up the protection of guests: their backups, their replicas and HA.

storages ─► backup_lister ─► backup_lists ─┐
replicas' freshness, HA's prospects ───────┴─► verdict_reader ─► verdict ─► API, problems, metrics
"""
