"""Declares, loads and calls the functions of Corosync's C libraries."""
