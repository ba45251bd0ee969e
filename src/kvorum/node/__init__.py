"""Manages the server itself: its status, options, disks, updates, certificate and power.

It also combines all nodes' reports into the API's lists of nodes and guests (``resources.py``).

- ``acme/`` gets and renews the web page's certificate.
- ``disks/`` lists the disks, watches their health, and makes storages from empty ones.
- ``history/`` records the usage for the graphs.
- ``iptables/`` keeps the guests' networks working beside Docker and ufw.
- ``methods/`` is the API.
- ``setup/`` proposes and plans a new server's setup.
- ``sleep/`` switches a node off on purpose, and wakes it.
- ``updates/`` lists and installs Debian's updates.

Each node publishes a status record. So any node knows the others' load without a request::

    status = record.decode(store.published(record.KEY).get("n2", b""))    # None if n2 has published none

**How to add.** A figure that all nodes need is a field of ``NodeRecord`` (``record.py``). Give it a default,
because nodes of the previous release don't send it. Anything else that only one node knows is an API method
with ``where=Where.NODE`` in ``methods/`` (see ``api/__init__.py``). ``service.py`` registers the services and
checks. A new module needs a layer in ``pyproject.toml``.
"""
