"""Sends notifications about events by mail, Gotify or webhook.

    notifier = services.get(Notifier)
    await notifier.notify(Event("fencing", "error", {"hostname": "n3"}, {"node": "n3"}))

Notifications go to *targets*, such as a mail server with recipients. Sets of rules, called *matchers*, choose
the targets for each notification.

``notify`` only writes to this node's queue, so it never waits for a server.

Some events, such as a lost node, concern the whole cluster. The class ``Conditions`` makes sure that only one
node reports such an event.
"""

from kvorum.notifications.model import Event

__all__ = [
    "Event",
]
