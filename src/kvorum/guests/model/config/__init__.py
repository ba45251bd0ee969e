"""Reads and changes guests' configurations. Each type of guest adds its own settings."""

from kvorum.guests.model.config.devices import Disk, Nic
from kvorum.guests.model.config.document import Document
from kvorum.guests.model.config.model import GuestConfig

__all__ = ["Disk", "Document", "GuestConfig", "Nic"]
