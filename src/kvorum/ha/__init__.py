"""High availability: starts the guests of a dead node on other nodes, and never on two nodes at once.

The decisions are pure functions: they read no clock, send nothing and write nothing. The daemons do the I/O
and call these functions:

    facts = Facts(nodes, resources, constraints, scheduler, orders)
    decisions = decide(status, facts)                   # the CRM, for the whole cluster
    agent, jobs = plan(agent, status, resources, running)   # the LRM, for its node

``kvorum ha simulate`` runs the same code with simulated nodes. ``methods`` has the API, ``changes`` writes
the HA files, and ``reports`` defines what the daemons publish about themselves.
"""
