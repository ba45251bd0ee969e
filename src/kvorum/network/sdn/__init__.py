"""Sets up the guests' networks on each node, and offers them in the API::

    await changes.apply(ctx, change)        # checks all nodes, and writes the files in one transaction
    async with loader.running():            # each node follows the files
        await loader.admit(port)            # before a guest's card is connected

``host_network/vnets/`` reads their files. ``docs/design/networks.md`` has the invariants.
"""
