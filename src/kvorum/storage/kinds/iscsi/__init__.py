"""Implements ``iscsi`` storages: the LUNs of one target, through open-iscsi.

``storage`` has the kind, ``initiator`` logs in, and ``devices`` reads what the kernel knows about the LUNs.
"""
