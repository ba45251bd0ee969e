"""Names the API's parameters that are lists in one text. Requests and command lines may repeat them."""

LISTS = frozenset({
    "allow", "bridge_ports", "bridge_vids", "contact", "content", "content-dirs", "delete", "dow", "dport",
    "exclude", "exitnodes", "gone", "group_classes", "groups", "hotplug", "idlist", "kvorum-allow", "mailto",
    "monhost", "nameserver", "node-list", "nodes", "peers", "privs", "resources", "revert", "roles",
    "rt-import", "searchdomain", "slaves", "sport", "storage", "tags", "target-storage", "targetstorage",
    "tokens", "user_classes", "users", "vms",
})  # fmt: skip
"""The names that at least one method takes as a list with commas."""
