"""Makes a guest's QEMU write each block to its disk and to a replica on another node.

This package knows nothing of the store. Its caller records that a replica is in sync after ``join``, and
withdraws that record before ``release``::

    server = await ReplicaServer.start(folder, address, images, resources)     # on the target

    graph = Graph(guest, starter)                                              # on the source
    await graph.join(server.endpoint, bitmap)
    ...                                                                        # record "in sync"
    reason = await graph.watch()
    ...                                                                        # withdraw the record
    await graph.release()

``nodes`` draws the block graph. ``graph`` changes it, ``probe`` tests the connections, and ``server`` is the
target's side.
"""
