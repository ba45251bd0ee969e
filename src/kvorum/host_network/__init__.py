"""Reads and changes the node's own network, and connects guests' cards to it.

``interfaces.py`` edits /etc/network/interfaces, and ``kernel.py`` reads the running network. ``rules.py``
checks a change, and ``steps.py`` plans it. ``apply.py`` applies it, and rolls back if the node is cut off.

- ``links/`` connects a guest's card to a bridge, with its VLANs and its rate limit.
- ``vnets/`` reads the guests' networks from the store. ``network/sdn/`` changes them, and sets them up.

A VM's start connects each card like this::

    opened = await tap.open_tap(100, "net0", Nic.parse("virtio=BC:24:11:00:00:01,bridge=vmbr0"))

**How to add an option of an interface**

1. Declare its parameter in ``node/methods/network.py``, and run ``make generate``.
2. Convert it to and from its stanza in ``config.py``, and refuse what can't work in ``rules.py``.
3. Let ``steps.py`` bring the running network to the new value. These three modules do no I/O.

This package lies below ``guests``. The firewall and the guests' networks lie above it, and take part through
``links/filter.py``.
"""
