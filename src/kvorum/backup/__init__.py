"""Makes, prunes, tests and restores backups of guests, and takes snapshots on a schedule.

- ``methods/`` is the API.
- ``jobs/`` reads the backup jobs, and ``vzdump/`` runs one.
- ``places/`` copies each backup to its further places, and ``pruning/`` removes the expired ones.
- ``snapshot_jobs/`` takes and prunes scheduled snapshots.
- ``restore/`` restores a guest, and ``restore_test/`` tests a backup in a VM without a network.
- ``worker/`` reads and writes backups in a separate process, so that a hanging storage blocks no daemon.
- ``archive/``, ``restic/`` and ``pbs/`` implement the formats: VMA, restic and Proxmox Backup Server.

A task backs guests up like this::

    job = BackupJob(vmids, options, arguments)
    await ctx.service(BackupJobs).run(job, log, ctx.identity.name)

**How to add**

- An option of a job: declare its parameter in ``methods/options.py``, and its field in ``options.py``. Then
  run ``make generate``.
- A format: write a folder like ``restic/``, declare its jobs in ``worker/jobs.py``, and run them in
  ``worker_main.py``. Its storage is a kind with the role ``Backups`` (see ``storage/kinds/__init__.py``).
- A rule of retention: only ``core/keep/backups.py`` decides what expires.

A new module needs a layer in ``pyproject.toml``.
"""
