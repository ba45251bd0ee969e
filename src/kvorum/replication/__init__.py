"""Replicates guests: copies their disks on a schedule to another node, which keeps restore points.

The guest uses the *primary* copy of its disks. A job keeps a *replica* of them on its target node.

Each folder uses only those below it:

- ``methods`` is the API.
- ``jobs`` decides when a job runs.
- ``copies`` promotes a copy, and keeps what a promotion leaves behind.
- ``sync`` sends each write of a running guest to its replica.
- ``transfer`` sends the disks, and keeps the restore points.
- ``records`` says which jobs and copies exist, which copy is the primary, and how fresh the others are.
"""
