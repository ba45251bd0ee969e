"""Implements high availability (HA), which restarts the guests of a dead node on other nodes.

HA never lets a guest run on two nodes at once. Its decisions are pure functions, which read no clock, send
nothing and write nothing. Two daemons do the I/O and call these functions: the cluster resource manager (CRM)
and each node's local resource manager (LRM).

    facts = Facts(nodes, resources, constraints, scheduler, orders)
    decisions = decide(status, facts)                      # the CRM, for the whole cluster
    agent, jobs = plan(agent, status, resources, running)  # the LRM, for its node

The command ``kvorum ha simulate`` runs the same code with simulated nodes.

The API is in the package ``methods``. The module ``changes`` writes the HA files. The module ``reports``
defines what the daemons publish about themselves.
"""
