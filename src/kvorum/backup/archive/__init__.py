"""Reads and writes VMA archives, which hold a guest's configuration files and disks in one stream.

An archive begins with a header, which contains the configuration files and lists the devices (disks). The
disk data follows in *extents*. A disk is divided into *clusters* of 64 KiB, and a cluster into *blocks* of 4
KiB. Each extent lists up to 59 clusters, and stores only their non-zero blocks.
"""
