"""Takes single files and folders from a guest's backups, snapshots and copies::

    source = await sources.find(ctx, sources.Name(vmid=100, snapshot="before"))  # checks the rights
    transfer = await sessions.begin(source, b"/etc/hosts", "zip", wait_s=100)
    piece = await sessions.read(transfer.id)  # until one is the last; then ``sessions.end``

pvedaemon never interprets a file system or an archive. A confined process does that (``reader``).
"""
