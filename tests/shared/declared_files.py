"""Applies a file's declaration to a text, as the renaming or removal of a node or a guest does."""

from memory_store import MemoryStore

from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.store import Edit, Store, edit_files
from kvorum.store.cluster_files import RemovedGuest, RemovedNode


def renamed(path: str, text: str, old: str, new: str) -> str:
    """Returns a file's text with a node's new name."""
    file = CLUSTER_FILES.find(path)
    assert file is not None and file.rename_node is not None
    return file.rename_node(text, old, new)


def cleaned(path: str, text: str, node: str, *addresses: str) -> tuple[str, list[str]]:
    """Returns a file's text without a node, and the notes for admins."""
    file, removed = CLUSTER_FILES.find(path), RemovedNode(node, addresses, True, Edit(MemoryStore()))
    assert file is not None and file.remove_node is not None
    new = file.remove_node(text, removed)
    assert new is not None
    return new, removed.notes


async def purge(store: Store, vmid: int) -> None:
    """Remove a guest from all files."""
    await edit_files(store, lambda edit: CLUSTER_FILES.remove_guest(edit, RemovedGuest(vmid, True)), who="")
