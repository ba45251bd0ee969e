"""Reads the guests' networks from /etc/pve/sdn. ``network/sdn/`` changes them, and sets them up.

    networks = stored.applied(store)        # what is in force
    vnet = networks.vnets.get(nic.bridge)
    leases = stored.leases(store).of(vnet)

A *vnet* is a bridge of the same name on each node. Its *zone* says what connects these bridges, and its
*subnets* have its addresses. A *private network* is a vnet in a VXLAN zone with ``kvorum-private``.
"""
