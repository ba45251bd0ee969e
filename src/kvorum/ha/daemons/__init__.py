"""The running processes of high availability.

pve-ha-lrm (``lrm``) sends heartbeats, and maintains this node's lease and watchdog. pve-ha-crm (``crm``)
decides for the cluster, on one node at a time. pvedaemon (``agent``) starts, stops and moves the guests of
this node.

They communicate through ``link``, a Unix socket of pve-ha-lrm.
"""
