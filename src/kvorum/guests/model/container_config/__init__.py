"""The settings of containers.

config = ContainerConfig.parse(100, text)
config.check_complete()
for key, mount in config.mounts.items():
    print(key, mount.source, mount.path)
"""

from kvorum.guests.model.config.document import RawLine
from kvorum.guests.model.container_config.cards import Card
from kvorum.guests.model.container_config.host_access import Device, Features
from kvorum.guests.model.container_config.id_maps import DEFAULT_ID_MAP, IdMap, IdRange
from kvorum.guests.model.container_config.model import ContainerConfig
from kvorum.guests.model.container_config.mounts import ROOT, Mount, Source

__all__ = [
    "DEFAULT_ID_MAP", "ROOT", "Card", "ContainerConfig", "Device", "Features", "IdMap", "IdRange", "Mount",
    "RawLine", "Source",
]  # fmt: skip
