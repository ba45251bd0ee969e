"""Sends a guest's disks to a replica (``source``), and keeps the replica's restore points (``target``)."""
