"""Sets up a new server: looks at it, proposes what it lacks, and plans the calls that make it.

    proposal = propose(await survey.facts())    # in pvedaemon
    steps = plan(proposal, answers.parse(data))  # in ``pvenode setup``

Only ``survey`` and ``packages`` do I/O. Nothing records a run: the next one sees what the server has.
"""
