"""Runs one container with Debian's LXC. ``RunningContainer`` takes these steps for each boot::

compiled = compiler.compile_config(config, node, files, …)  # the text of /var/lib/lxc/ID/config
await cards.create(card_filter, vmid, key, card, log_line)  # veth pairs, attached to their bridges
async with staging.staged(files.stage, config, volumes):    # mounts and devices, with their owners
    pid = await unit.start(config)                          # lxc-start in a systemd unit
"""
