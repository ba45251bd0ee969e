"""Moves a Proxmox VE server's storages, guests, users and jobs into this cluster.

    old# python3 before_move.py                   # checks the server, and saves its files in an archive
    new# pvenode move-in start ARCHIVE            # one transaction; the guests are on hold afterwards
    new# pvenode move-in confirm                  # ends the hold, and adds the jobs and HA's entries

``adoption`` makes each of these changes in an ``Edit``. A plan is the same edit without its commit. ``hold``
stores and enforces that the old server may still use the guests' volumes.
"""
