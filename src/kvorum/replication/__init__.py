"""Replicates guests: copies their disks on a schedule to another node, which keeps restore points.

``schedule`` decides when a job runs, and ``replica`` what the target keeps and how disks are sent. Both are
pure. ``source`` runs a job on the guest's node, and ``target`` receives it.
"""
