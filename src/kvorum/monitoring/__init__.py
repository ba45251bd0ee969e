"""Watches the cluster, and tells what is wrong."""
