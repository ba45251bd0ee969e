"""Implements high availability (HA), which restarts the guests of a dead node on other nodes.

HA never lets a guest run on two nodes at once. Its decisions are pure functions, which read no clock, send
nothing and write nothing. The cluster resource manager (CRM) and each node's local resource manager (LRM) do
the I/O, and call these functions::

    facts = Facts(nodes, resources, constraints, scheduler, orders, now)
    decisions = decide(status, facts)                      # the CRM, for the whole cluster
    agent, jobs = plan(agent, status, resources, running)  # the LRM, for its node

``model.py`` defines the terms, and ``agent.py`` has the LRM's decisions.

- ``methods/`` is the API.
- ``requests/`` passes users' commands for guests to HA.
- ``outlook/`` predicts what a node's failure would do.
- ``daemons/`` does the I/O, in pve-ha-crm, pve-ha-lrm and pvedaemon.
- ``status/`` reports what HA does and has done.
- ``settings/`` reads and edits the files that administrators write.
- ``manager/`` has the CRM's decisions.
- ``fencing/`` keeps a guest from running twice, with heartbeats, leases and watchdogs.

``docs/design/ha.md`` has the invariants. In a clone, ``kvorum ha simulate`` runs the same decisions on
simulated nodes.

**How to add a type of rule**

1. Write a dataclass in ``guests/placement/affinity.py``, and add it to the union ``Rule``. In
   ``compile_rules``, convert the rule to ``Constraints``, which ``guests/placement/board.py`` uses. If the
   rule can contradict others, detect that in ``_conflicts``.
2. If you add a field to ``Constraints``, check its other readers: this package,
   ``workflows/rolling_update/plan.py`` and ``workflows/protect/plan.py``.
3. Extend the two parsers. ``settings/config.py`` (``_KEYS`` and ``_rule``) reads rules.cfg, and
   ``devtools/ha_simulator/scenario.py`` reads scenarios. Try the rule with ``kvorum ha simulate FILE``.
4. Add the type and its options to ``methods/rules.py``: ``_Type``, ``_SETTINGS``, ``_SETTINGS_BY_TYPE``,
   ``_REQUIRED`` and the parameters. Then run ``make generate``.
5. Add the rule to the web page, as ``docs/design/interface.md`` says.
"""
