"""Starts, stops and watches guests.

``power.py`` turns a request into a task, and ``manager.py`` carries it out. ``vm/`` and
``container_runner.py`` have the steps that differ between the types. When the host boots or shuts down,
``host_boot.py`` starts or shuts down the guests in their configured order.
"""
