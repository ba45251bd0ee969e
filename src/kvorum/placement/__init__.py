"""Answers one question for the whole product: can this guest run on that node, and what would be lost?

    verdict = judge(Guest(config, "n1", storages), Node("n2", offer), Way.FAILOVER)
    if verdict.obstacles:
        raise GuestError(str(verdict.obstacles[0]))
    start(verdict.config)

Migration, its dialog, ``ha-manager add``, HA's outlook and placement, and the failover all ask ``judge``.
They differ only in how much they know about the node. ``offers`` publishes a node's facts to the cluster.
"""
