"""Storages on file servers: NFS exports and SMB shares, which this node mounts.

Any access to a mount hangs while the server does not answer, so the daemon never accesses a mount itself. The
modules ``host.programs`` and ``worker`` access mounts from processes that can be killed. The module
``storage.mounts`` remembers whether each server answers.
"""
