"""Notices lost nodes, full storages and crashed guests, and sends the notifications about them.

``cluster_state.py`` and ``crashes.py`` find these events, and ``service.py`` watches for them.
``notifications/__init__.py`` says how to add a type of notification.
"""
