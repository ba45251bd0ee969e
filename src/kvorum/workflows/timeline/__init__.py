"""Lists a guest's earlier states by time: its snapshots, restore points, last states and backups.

    timeline = await reader.read(ctx, vmid)
    plan, *_ = await going_back.plan(ctx, vmid, Wishes("before-upgrade"))
    work = await going_back.work(ctx, vmid, Wishes("before-upgrade"), plan.digest)

The timeline stores nothing. For an entry's other actions, clients call the operation of its source.
"""
