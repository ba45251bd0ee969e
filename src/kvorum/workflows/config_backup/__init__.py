"""Backs up the cluster's settings, and brings a lost cluster back from them.

    old# vzdump --settings 1 --storage nas     # ``saving`` puts an encrypted archive on a ``shelves.Shelf``
    old# pvecm settings key > FILE             # ``keys``: the key, and the way to the backup storages
    new# pvecm settings restore FILE           # ``restoring`` reads and copies; ``adoption`` edits the store
    new# pvecm settings release                # ends the pause

The archive and the plan are those of ``workflows/pve_import/``. What has not come back yet waits in the
store (``record``), so a second run needs no archive.
"""
