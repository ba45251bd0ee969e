"""Kvorum turns Debian servers into one virtualization cluster.

A package imports only from the rows below it. Its docstring is its map, and says how to add to it.

- ``devtools/`` has the lab and HA's simulator.
- ``server/`` has the daemons, and ``cli/`` has the commands.
- ``workflows/`` has the features that use several others.
- ``monitoring/`` reports problems and figures.
- ``node/`` manages the server itself, and ``network/`` has the firewall and the guests' networks.
- ``ha/`` restarts the guests of a dead node.
- ``cluster/`` changes the members, votes and keys.
- ``replication/`` copies disks to other nodes.
- ``backup/`` makes and restores backups.
- ``guests/`` runs VMs and containers.
- ``storage/`` has volumes, ``host_network/`` has bridges, and ``notifications/`` sends messages.
- ``api/`` declares methods, checks rights, and runs tasks.
- ``store/`` replicates /etc/pve.
- ``core/`` has what all packages share.

In these docstrings, a path begins in the package, in ``src/kvorum/``, or at the top of the repository.
``docs/design/overview.md`` explains how the packages work together.
"""

__version__ = "0.7.0"
