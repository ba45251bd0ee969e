"""Describes guests of both types: their configurations, their status, and the gate for all operations::

    config = manager.registry.config(vmid)

- ``config/`` reads and changes a configuration. ``vm_config/`` and ``container_config/`` add each type's
  settings.
- ``status/`` publishes the guests' status, and builds their rows for the API.
- ``gate/`` admits operations. Its docstring says how to add one.
"""
