"""Implements the daemons, and joins all features in them.

``pvedaemon.py`` runs as root on a Unix socket, and ``pveproxy.py`` serves port 8006. Both answer requests
with ``api.py``. ``serve.py`` runs them and the store in one process (``kvorum serve``). ``ha_crm.py``,
``ha_lrm.py`` and ``spiceproxy.py`` start the small daemons. Adapters between two features, such as
``ha_guests.py``, also belong here.

- ``events/`` streams the cluster's changes and the tasks' logs to clients.
- ``spice/`` connects SPICE clients to guests.

``build.py`` lets each feature set itself up. The daemon and the tests call it alike::

    daemon = build(store, paths, machine, other_nodes)
    async with daemon.running():
        ...  # serve daemon.caller

**How to add a feature**

1. Make its folder in the lowest package that may import all that the feature needs. Give the folder a
   docstring, a line in its package's docstring, and a layer in ``pyproject.toml``.
2. Write ``set_up(base)`` in the folder's ``service.py``. It creates the services, and registers them, their
   checks and their background work. ``api/wiring.py`` has the rules, and ``monitoring/metrics/service.py`` is
   a short example. An unused feature must touch nothing on the host, and must not run at each tick.
3. Call it in ``_set_up_features`` in ``build.py``, after the features whose services it gets. If it needs
   something from a higher package, pass that in::

       with feature(base, "metrics"):
           metrics.set_up(base)

   Add ``guards_guests=True`` if guests could lose data or run unfiltered without the feature
   (``failed_features.py``).
4. Choose a rank for each part whose order matters. Each rank's docstring gives its reason::

       base.get(Participants).add(Turn.JOBS, participant)      # guests/model/gate/gate.py
       base.get(Claimants).add(Holder.OPERATION, claimant)     # storage/claims.py
       base.recovery.add(finisher, stage=Stage.OPERATIONS)     # core/recovery.py
       base.run("name", service.running(), Phase.FEATURES)     # api/wiring.py

5. Run ``tests/unit/server/test_features.py``. It pins these orders, so enter each new participant, claimant
   and finisher there.
6. Test the feature in its folder of ``tests/unit/``. ``tests/shared/built.py`` builds a daemon, and starts
   nothing. Start your background work by the name that you gave to ``base.run``::

       daemon = daemon_in(tmp_path, MemoryStore("n1"))
       async with daemon.parts["metrics"]:
           ...  # change the store, and wait for the effect with ``until`` (core/reconciler.py)

``make generate`` finds a feature's ``methods`` by itself. If the feature has a module ``cluster_files`` or
``dependents``, list it in ``server/cluster_files.py`` or ``server/dependents.py``.
"""
