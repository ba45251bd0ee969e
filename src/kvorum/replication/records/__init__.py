"""Defines, reads and writes what the cluster and each node record about jobs and copies."""
