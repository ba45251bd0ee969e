"""Reads and changes guests' configurations. Each type of guest adds its own settings."""

from kvorum.guests.config.devices import Disk, Nic
from kvorum.guests.config.document import Document
from kvorum.guests.config.model import GuestConfig

__all__ = ["Disk", "Document", "GuestConfig", "Nic"]
