"""The storage kind ``rbd``: images in an existing Ceph cluster, which QEMU opens with librbd.

``settings`` reads the connection's settings, ``worker`` talks to Ceph in ``processes``, ``client`` asks
it, and ``exports`` shows an image as a file to the programs that need one.
"""
