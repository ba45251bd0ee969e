"""Lists a guest's earlier states by time: its snapshots, restore points, last states and backups.

    timeline = await reader.read(ctx, vmid)
    entry = await reader.find(ctx, vmid, "before-upgrade")

The timeline stores nothing and changes nothing. Its clients call the operation that an entry's source has.
"""
