"""Reads and writes a container's files, which are untrusted. No other code opens a path inside a container.

    tree = inside.Tree(inside.Volume(root))
    await inside.unpack(tree, template, log)
    found = await inside.personalise(tree, log, password=password, ssh_keys=keys)
    await inside.set_up(tree, config, log)  # before each start

A process in a jail does the work (``jail``). The modules ``system``, ``identity`` and ``network`` do no I/O:
they get what the jail has found, and return the changes.
"""

from kvorum.guests.container.inside.archives import Selection, Stream, copy, copy_selected, unpack, used_bytes
from kvorum.guests.container.inside.jail import SHIFTED, UNSHIFTED, Owners, Tree, Volume, tree_of
from kvorum.guests.container.inside.layers import Layer, unpack_layers
from kvorum.guests.container.inside.setup import Found, check_credentials, personalise, set_up

__all__ = [
    "SHIFTED", "UNSHIFTED", "Found", "Layer", "Owners", "Selection", "Stream", "Tree", "Volume",
    "check_credentials", "copy", "copy_selected", "personalise", "set_up", "tree_of", "unpack",
    "unpack_layers", "used_bytes",
]  # fmt: skip
