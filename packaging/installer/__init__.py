"""Installs the image's system on one disk. ``python3 -m installer`` runs in the system booted from the image.

``interview`` asks for a ``Plan`` on the ``screen``, and writes nothing. ``install`` carries the plan out.
``pvenode setup`` asks for everything else at the first boot (see ``first-boot``).
"""
