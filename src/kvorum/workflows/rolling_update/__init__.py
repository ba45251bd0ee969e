"""Updates the whole cluster, one node after the other, while the guests run (docs/design/rolling.md).

    cluster = await survey.cluster(full=nodes)            # asks the store and the nodes
    plan = make_plan(cluster, options, last=store.node)   # pure
    record = begin(plan, options, user, now)              # goes into the store

From then on, every pvedaemon runs two loops. The ``driver`` holds a lease, and advances the record with the
pure function ``steps.step``. The ``worker`` carries out the record's order, if that order is for its node.
"""
