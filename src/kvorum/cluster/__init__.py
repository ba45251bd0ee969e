"""Creates, joins and changes a cluster, issues its certificates, and explains its quorum.

- ``methods/`` is the API.
- ``join/`` creates a cluster, and joins a node to one.
- ``leave/`` removes a node, and ``rename/`` renames one.
- ``links/`` changes Corosync's links, and ``watch/`` watches them and the clocks.
- ``config/`` keeps each node's Corosync in line with the corosync.conf in the store.
- ``qdevice/`` manages the vote from outside the cluster.
- ``votes/`` waits for quorum, and forces it when nodes are lost.
- ``status/`` reads the votes from Corosync, and ``quorum/`` explains them.
- ``keys/`` makes and renews keys and certificates.

A change of several steps is a saga (``saga.py``), which ends either completed or undone::

    async with changing(cluster):
        await carry_out(CREATE, Creation(cluster, notes), cluster.journal, notes, log)

**How to add a change of the cluster**

1. Make all checks before the first step, and report all refusals at once.
2. List the steps in a ``Plan``, each with its undo, and name the commit point. A step and its undo must be
   safe to repeat. ``join/create_join.py`` is an example.
3. Let a finisher in ``service.py`` continue the plan from its journal after a crash.
4. Cut the power at each step, as ``tests/soak/cluster_cuts/test_changes_cut.py`` does.

A new module needs a layer in ``pyproject.toml``. ``docs/design/cluster.md`` has the invariants.
"""
