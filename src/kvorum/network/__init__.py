"""Filters the traffic of nodes and guests, and gives guests networks of their own.

- ``firewall/`` reads the firewall's files, and loads them into nftables.
- ``sdn/`` changes the guests' networks, and sets them up on each node.

The node's own interfaces and the guests' taps belong to ``host_network/``.

Each of the two has a ``Loader``, which keeps the kernel in step with the store. The package ``guests`` lies
below this one, so it reaches the loaders through ``CardFilters`` (``host_network/links/filter.py``)::

    base.get(CardFilters).add(loader)    # in set_up
    await card_filter.admit(port)        # in a guest's start, before its card is connected

**How to add.** A macro of the firewall goes into ``firewall/macros.py`` and ``docs/reference/firewall.md``. A
new feature that needs rules for a guest's card implements ``CardRules``, and sets itself up with
``guards_guests=True`` (see ``server/__init__.py``). While it is unused, it must make no nftables table and
start no program. ``docs/design/firewall.md`` and ``docs/design/networks.md`` have the invariants.
"""
