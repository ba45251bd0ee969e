"""Manages the QDevice: a vote from a machine outside the cluster (corosync-qdevice(8), corosync-qnetd(8)).

That machine runs the daemon QNetd, and each node runs corosync-qdevice, which asks QNetd for the vote.

The store holds the desired state. It consists of the quorum device in corosync.conf, and the certificates for
QNetd in ``priv/qdevice``. ``changes.py`` changes this state. Each node applies it by itself
(``follower.py``), even if the node was offline during the setup or joins later.
"""
