"""Manages the QDevice: a vote from a machine outside the cluster (corosync-qdevice(8), corosync-qnetd(8)).

That machine runs the daemon QNetd, and each node runs corosync-qdevice, which asks QNetd for the vote.

The desired setup is stored in /etc/pve: corosync.conf defines the quorum device, and ``priv/qdevice`` holds
the certificates for QNetd. The modules ``setup`` and ``removal`` edit these files. On each node, the module
``follower`` applies them. So a node also gets the setup if it was offline at the time, or if it joins later.
"""
