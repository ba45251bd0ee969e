"""Gives guests what they lack: a replica, then HA, then backups. This is the task "Protect".

    plan = await planning.plan_for(ctx, [100, 101], Choices())
    work = Protecting(ctx, plan, Choices()).work()

``plan`` decides, from the facts that ``planning`` and ``survey`` collect, and ``budget`` tells it what fits.
``task`` walks through the plan, and ``steps`` carries out each step on its node. Nothing is recorded: a plan
has only the steps that are still missing, so another run goes on where the last one has ended.
"""
