"""Sends notifications about events by mail, Gotify or webhook::

    notifier = services.get(Notifier)
    await notifier.notify(Event("fencing", "error", {"hostname": "n3"}, {"node": "n3"}))

Notifications go to *targets*, such as a mail server with recipients. Sets of rules, called *matchers*, choose
the targets for each notification. ``notify`` only writes to this node's queue, so it never waits for a
server.

- ``methods/`` is the API.
- ``root_mail/`` turns root's local mail into notifications.
- ``templates/`` checks and renders Handlebars templates.

**How to add a type of notification**

A fault that lasts should be an entry in the list of problems (``core/problems.py``), which notifies by
itself. For an event:

1. Add its subject and body to ``BUILT_IN`` in ``wording.py``, and its values to ``VARIABLES`` there.
2. Call ``notify``. If the event concerns the whole cluster, such as a lost node, register it with
   ``Conditions`` (``conditions.py``) instead. Only one node then reports it.
3. Add the type and its values to ``docs/reference/notifications.md``.
"""

from kvorum.notifications.model import Event

__all__ = [
    "Event",
]
