"""Answers two questions for the whole product: can this guest run on that node, and which node is best?

    verdict = judge(Guest(config, "n1", storages), Node("n2", offer), Way.FAILOVER)
    if verdict.obstacles:
        raise GuestError(str(verdict.obstacles[0]))
    start(verdict.config)

Migration, its dialog, ``ha-manager add``, HA's outlook and the failover all ask ``rules.judge``. They differ
only in how much they know about the node. ``offers`` publishes a node's facts to the cluster.

HA, Protect and the cluster's update choose nodes with a ``board.Board``, by these verdicts and by the rules
of ``affinity``. The LRM imports this package, so this module imports nothing.

**How to add a reason why a guest can't run on a node.** Declare its code in ``guests/model/fit.py``, and
return its ``Finding`` in ``rules.py``. Run ``make generate``, and add the German to ``ui/src/i18n/deFit.ts``.
``ha/__init__.py`` has the steps for a type of HA rule.
"""
