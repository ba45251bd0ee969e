"""The settings of containers."""

from kvorum.guests.container.config.model import ContainerConfig

__all__ = ["ContainerConfig"]
