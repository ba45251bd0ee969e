"""Launches VMs from cloud images.

    image = catalogue.find(store_text, "debian")
    await launcher.run(Launch(vmid=100, image=image, ...), log)

``catalogue`` says where an image is published, and ``releases`` reads the publisher's lists. ``downloads``
keeps the checked files on the node, and ``bases`` their copies on storages. ``addresses`` finds the new
VM's address. ``iso_systems`` recognizes an installation CD, with ``iso_header`` and ``osinfo``.
"""
