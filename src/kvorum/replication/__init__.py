"""Replicates guests: copies their disks on a schedule to another node, which keeps restore points.

The guest uses the *primary* copy of its disks. A job keeps a *replica* of them on its target node.

Each folder uses only those below it:

- ``methods/`` is the API.
- ``jobs/`` decides when a job runs.
- ``copies/`` promotes a copy, and keeps what a promotion leaves behind.
- ``sync/`` sends each write of a running guest to its replica.
- ``transfer/`` sends the disks, and keeps the restore points.
- ``records/`` says which jobs and copies exist, which copy is the primary, and how fresh the others are.

Another feature brings a guest's replicas up to date like this::

    for job in jobs_of(store, vmid):                        # records/config.py
        await ctx.service(Runner).run(job.id, log.line)     # jobs/runner.py

**How to add.** Put new code into the lowest folder that may import what it needs, and create its service in
``service.py``. This package guards the only copies of some data, so keep these rules:

- Only ``records/primary.py`` says which copy is the primary.
- A record that holds disks needs a ``Claimant`` (see ``storage/__init__.py``).
- Dropping a state needs a ``Permit`` (see ``core/keep/__init__.py``).
- A method that renames, moves, restores or deletes data joins the ledger's walk (``docs/design/testing.md``).

``docs/design/replication.md``, ``docs/design/copies.md`` and ``docs/design/sync.md`` have the invariants.
"""
