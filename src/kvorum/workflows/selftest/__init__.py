"""Tests Kvorum's promises on the user's own machines (``pvecm selftest``)::

    await task.run(ctx, "drill", "n3", log)
    print(report.table(report.read(store)))

One task (``task``) sends ``steps`` to the ``agent`` of each node, and judges the answers. The task removes
nothing: a record in the store (``runs``) names its VMs, and each node's ``sweeper`` cleans up after its end.
"""
