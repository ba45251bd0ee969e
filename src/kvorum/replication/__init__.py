"""Replicates guests: copies their disks on a schedule to another node, which keeps restore points.

The guest's node is the source of a replication job, and the receiving node is its target. The copy on the
target is called the replica.

- ``schedule`` decides when a job runs. It does no I/O.
- ``replica`` decides what the target keeps and how each disk is sent. It does no I/O.
- ``source`` sends the disks, and ``target`` receives them.
"""
