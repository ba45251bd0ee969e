"""Implements the features that use several others. Only ``server`` imports them.

- ``config_backup/`` backs up the cluster's settings, and restores a lost cluster.
- ``file_restore/`` takes single files from backups, snapshots and replicas.
- ``protect/`` gives guests a replica, HA and backups in one task.
- ``pve_import/`` adopts a Proxmox VE server's storages, guests, users and jobs.
- ``rolling_update/`` updates one node after the other.
- ``selftest/`` tests Kvorum's promises on the user's machines.
- ``timeline/`` lists a guest's earlier states, and goes back to one.
- ``upgrade/`` migrates what earlier releases have stored.

A typical workflow collects facts, plans with a pure function, and carries the plan out in a task::

    plan = await planning.plan_for(ctx, [100, 101], Choices())    # protect
    return Protecting(ctx, plan, Choices()).work()

**How to add.** A new workflow is a feature with a folder here: follow ``server/__init__.py``. Let it call the
operations of the lower packages, so that their checks apply. ``upgrade/__init__.py`` says how to add a
migration of stored data.
"""
