"""The firewall of the cluster, its nodes and its guests.

cluster = resolve_cluster(parse_cluster(text))
guest = resolve_guest(parse_guest(guest_text), cluster)
"""
