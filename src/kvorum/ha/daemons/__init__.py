"""Implements the daemons of high availability (HA).

- pve-ha-lrm (``lrm``), the local resource manager or LRM, sends heartbeats and feeds the watchdog. It also
  renews this node's lease, which is the time-limited right to run guests.
- pve-ha-crm (``crm``), the cluster resource manager or CRM, decides where the guests run. Only one node's CRM
  makes decisions at a time.
- pvedaemon (``agent``) starts, stops and moves the guests of this node.

The three processes of a node communicate through a Unix socket of pve-ha-lrm (``link``).
"""
