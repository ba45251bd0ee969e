"""Judges the protection of guests: their backups, their replicas and HA. ``workflows/protect/`` sets it up.

    storages ─► backup_lister ─► backup_lists ─┐
    replicas' freshness, HA's prospects ───────┴─► verdict_reader ─► verdict ─► API, problems, metrics

**How to add a code.** Declare it in ``codes.py``, and return it in ``verdict.py``. Run ``make generate``, and
add the German to ``ui/src/i18n/deVerdict.ts``.
"""
