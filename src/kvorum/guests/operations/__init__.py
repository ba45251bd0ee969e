"""Creates, changes, copies, moves and destroys guests, and has their API methods.

- ``methods/`` has the API that both types share. ``vm/`` and ``container/`` have what only one type has.
- ``clone/``, ``disk_move/``, ``migration/`` and ``snapshots/`` each implement one family of operations.
- ``point_in_time/`` lets backups and replication read the disks of a running guest.
- ``volumes/`` creates volumes, and cleans up after an interrupted operation.
- ``rights/`` checks the caller's rights on what an operation brings into a guest.

``guests/model/gate/__init__.py`` says how to add an operation.
"""
