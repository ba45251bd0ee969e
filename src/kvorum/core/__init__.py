"""Provides what all packages share: errors, ids, small file formats, and the tools for background work.

This is the lowest layer, so it imports no other package.

- ``keep/`` decides every destruction of users' data.
- ``systemd/`` controls units and scopes over D-Bus.

Most features use it for their background work::

    jobs = Reconciler("jobs", run_due_jobs, on=[store.on_files("jobs.cfg")])
    base.run("jobs", running(jobs))

**How to add**

- Background work: write a ``Reconciler`` (``reconciler.py``), and name an event for each of its inputs. It
  retries and logs by itself. Give it a period only ``while_`` the feature is in use. Wait for a condition
  with ``until``, and tell other nodes with ``store.keep_published``.
- A call of a program: use ``programs.py``, which has the deadline, the limit on output and the kill. Never
  store ``sys.executable`` in a file, because each release runs from its own folder.
- A file on the node's own disk: put it below ``base.paths`` (``paths.py``). Write it with ``durable.py``,
  which also creates a missing folder.
- An entry in the list of problems: ``problems.py``.
- A code for an error: ``error_codes.py``.
- An operation that a crash can interrupt: ``recovery.py``.
- A feature that destroys data: ``keep/__init__.py``.
- A connection to an outside server: ``connection_errors.py``.
- A reader of guests' data or of imported files: ``sandbox.py``.

A module belongs here only if several packages need it.
"""
