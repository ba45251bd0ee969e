"""Migrates what earlier releases have stored, so that all other code knows only today's forms.

pvedaemon migrates at its start, and after a restore of the cluster's settings::

    upgrade = Upgrade.begin(store, paths.state)    # migrates this node's own files
    base = api.set_up(upgrade.store, ...)          # the features get this view of the store
    async with upgrade.running():                  # migrates the store, as soon as the node has quorum
        ...

Each module has the steps for one old form, and ``steps`` lists them all. To add a step, follow these rules:

- Look at the data itself. No marker says that a step is done: a node can go back, and a restore can bring old
  files back. Only where the same text has a new meaning does a mark say which one counts.
- Be cheap if there is nothing to do, because each start of the daemon pays for that.
- Write the new form before you remove the old one, so that the step can be repeated after a crash.
- Free no volume, snapshot or backup. What can't be read stays, and keeps its volumes (``claims``).
- Write only what the previous release reads alike. Any other step is ``after_last_node``.

The readers of old backups and disks are not here, because their data can turn up at any time.
"""
