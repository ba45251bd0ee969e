"""Runs VMs and containers, and implements the operations on them.

Each folder uses only those below it:

- ``checks/`` knows whether the service in a guest works.
- ``operations/`` creates, changes, clones, migrates and destroys guests, and has their API methods.
- ``lifecycle/`` starts, stops and watches them.
- ``placement/`` says where a guest can run, and where it should.
- ``vm/`` and ``container/`` build each type of guest from its settings.
- ``qemu/`` controls a QEMU process and its block layer, which both types use.
- ``model/`` has the configurations, the status and the gate.

``service.py`` sets them up. Every operation on a guest passes the gate. An API method starts a guest::

    operation = Operation(Kind.START, vmid, Origin.USER, who=ctx.identity.name)
    return power.submit(ctx.service(GuestManager), operation)    # asks the gate, and returns the task

**How to add**

- An operation, or a feature that refuses or takes over operations: ``model/gate/__init__.py``.
- A kind of device: ``vm/machine/devices/__init__.py``.
- A reason why a guest can't run on a node: ``placement/__init__.py``.
- A step that differs between VMs and containers: a method of ``Runner`` (``model/running.py``) or of
  ``Needs`` (``model/fit.py``). Shared messages take their nouns and commands from ``GuestType``.

``docs/design/guests.md`` has the invariants.
"""
