"""Provides the tools with which developers try Kvorum. The Debian package leaves them out.

- ``lab/`` boots a real cluster on one machine, and injects faults (``kvorum lab``).
- ``ha_simulator/`` runs HA's decisions on simulated nodes (``kvorum ha simulate``).

A test drives a running lab through the same class as the command::

    lab = Lab()
    lab.exec("n1", ["pvecm", "status"], check=True)

**How to add.** A command of the lab goes into ``lab/commands.py``, and calls a method of ``Lab``
(``lab/client.py``). A random fault of the simulator goes into ``ha_simulator/faults.py``. A new tool gets a
folder, a layer in ``pyproject.toml``, and a subcommand in ``cli/kvorum.py``. No other package may import a
tool, because a node does not have it.

``docs/design/lab.md`` says how to use the lab, and how it works.
"""
