"""Reads and writes VMA archives, which hold a guest's configurations and disks in one sequential stream.

A header names the configurations and the devices (disks). Extents follow the header. Each extent lists up to
59 clusters of 64 KiB, and contains their non-zero blocks of 4 KiB.
"""
