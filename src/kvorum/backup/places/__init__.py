"""Keeps each backup in its further places: on another node, or on another storage.

    await twins.owe(vmid, volume, options, log)   # the node notes its debt
    await write_backup(volume)
    await twins.copy_now([volume], log)
    twins.release([volume])                       # the node catches up on what has failed

``choice`` decides where a backup goes, ``debts`` remembers it, and ``copier`` and ``writer`` bring it there.
A backup and its copy are *twins*. Both are ordinary backups, with the same guest and time in their names.
Only a debt causes a copy, and the copy ends the debt. So nothing brings back a twin that was deleted.
"""
