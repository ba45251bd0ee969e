"""The confined process that reads one source. It takes requests on its input (``protocol``). All code blocks.

A ``Tree`` has the files: a VM's disks (``disks``), a container's archive (``archive``), or a container's
mounted volumes (``mounted``). ``server`` answers the requests, and ``packing`` makes archives of folders.
"""
