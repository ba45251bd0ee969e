"""Implements the firewall of the cluster, its nodes and its guests::

    cluster_file = parse_cluster(text)
    cluster = resolve_cluster(cluster_file)
    guest = resolve_guest(parse_guest(guest_text), cluster_file)

``parse.py`` reads the files, ``resolve.py`` replaces their names, and ``nft.py`` writes nftables rules.
``loader.py`` keeps the kernel in step with the files. ``docs/design/firewall.md`` has the invariants.
"""
