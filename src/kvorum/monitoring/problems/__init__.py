"""Keeps the list of problems, which answers "what needs the administrator?" for the whole cluster.

    check ─► runner ─► report ─► published in the store ─► listing ─► GET /cluster/problems
    └──── pvedaemon of every node ────┘                    └─ the node that answers ─┘

Any package registers checks: ``core/problems.py`` says how to add one. ``checks/`` holds those of the node
itself. ``cluster`` adds the entries that no node can report about itself, such as "n3 is offline".
``causes`` says which entries belong together, and ``acknowledgements`` which of them somebody knows about.
"""
