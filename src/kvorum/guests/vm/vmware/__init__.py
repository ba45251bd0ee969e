"""Copies VMware's disks to volumes.

``transfer`` copies a disk in parts. It leaves a folder's files to qemu-img, and a host's to ``from_host``,
which runs a ``worker``.
"""
