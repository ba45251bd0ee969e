"""Tells changes to a node's name or network whether HA could fence the node. ``kvorum.ha`` implements it."""

from __future__ import annotations

from abc import ABC, abstractmethod


class Fencing(ABC):
    """The state of HA's fencing."""

    @abstractmethod
    def armed(self) -> bool:
        """Returns whether HA is armed, which means that it may fence nodes and restart their guests.

        HA is unarmed in only two cases:

        - HA has no resources.
        - An administrator has disarmed HA, the disarming is complete, and nobody has asked to arm HA again.
        """
