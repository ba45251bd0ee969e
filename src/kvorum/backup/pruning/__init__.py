"""Treats the copies of a backup as one backup with its places. All pruning goes through this package.

    await pruner.prune_guest((type, vmid, identity), options, log, made=volid)    # the places of a job

``backup/place.py`` says which copies are one backup, ``lister`` finds them, ``core/keep/backups.py`` decides,
and ``pruner`` removes them.
"""
