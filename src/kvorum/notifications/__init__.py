"""Sends notifications about events by mail, Gotify or webhook.

    notifier = services.get(Notifier)
    await notifier.notify(Event("fencing", "error", {"hostname": "n3"}, {"node": "n3"}))

A target is a configured destination, such as a mail server with recipients. A matcher is a set of rules that
chooses which notifications go to which targets.

``notify`` only writes to this node's queue, so it never waits for a server. Some events, such as a lost node,
concern the whole cluster. ``Conditions`` makes sure that only one node reports them.
"""

from kvorum.notifications.model import Event, Notification, Severity

__all__ = ["Event", "Notification", "Severity"]
