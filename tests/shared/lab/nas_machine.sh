# Shell functions that turn a test machine (``lab_tools.vm``) into a NAS and its clients.
#
# The NAS runs the kernel's NFS server and Samba. Each client has its own network, host name and lock daemons,
# so the servers see separate machines. What a client mounts below /mnt is visible to the whole test machine,
# and stays that client's connection.
NAS=198.18.90.1

quietly() { "$@" </dev/null >>/tmp/nas.log 2>&1 || { tail /tmp/nas.log; return 1; }; }

# Starts what NFS 3 needs on both sides for locks.
lock_daemons() {
    mkdir -p /run/rpcbind /var/lib/nfs/sm /var/lib/nfs/sm.bak
    quietly rpcbind
    quietly rpc.statd --no-notify
}

# start_nas [LEASE_S] starts the servers. With the default lease, a failover that waits for it misses every deadline.
start_nas() {
    modprobe -a nfsd nfsv3 nfsv4 cifs veth bridge
    ip link add nas type bridge
    ip address add $NAS/24 dev nas
    ip link set nas up
    for user in _rpc statd; do useradd --system $user; done
    mkdir -p /srv/nas /var/lib/nfs/v4recovery /run/samba /var/lib/samba/private /var/log/samba /etc/samba
    mount -t tmpfs nas /srv/nas
    mkdir /srv/nas/nfs3 /srv/nas/nfs4 /srv/nas/smb
    mount -t tmpfs --make-shared mounts /mnt

    mount -t nfsd nfsd /proc/fs/nfsd
    echo ${1:-3600} >/proc/fs/nfsd/nfsv4leasetime
    lock_daemons
    touch /etc/exports /var/lib/nfs/etab /var/lib/nfs/rmtab
    exportfs -o rw,no_root_squash,fsid=0 198.18.90.0/24:/srv/nas
    quietly rpc.mountd
    rpc.nfsd --no-udp 4
    echo Y >/proc/fs/nfsd/v4_end_grace # there is nobody to wait for
    echo Y >/proc/fs/lockd/nlm_end_grace

    printf '[global]\nload printers = no\n[vms]\npath = /srv/nas/smb\nread only = no\n' >/etc/samba/smb.conf
    printf 'secret\nsecret\n' | smbpasswd -s -a root
    quietly smbd
}

# add_client NUMBER creates the client nNUMBER.
add_client() {
    mkdir -p /tmp/clients
    unshare --net --uts --mount --propagation unchanged sleep infinity </dev/null >/dev/null 2>&1 &
    echo $! >/tmp/clients/n$1
    until [ "$(cat /proc/$!/comm)" = sleep ]; do sleep 0.1; done
    ip link add n$1 type veth peer name eth0 netns $!
    ip link set n$1 master nas up
    on n$1 sh -euc ". /tmp/nas_machine.sh; set_up_client $1"
}

set_up_client() {
    hostname n$1
    ip link set lo up
    ip address add 198.18.90.$((10 + $1))/24 dev eth0
    ip link set eth0 up
    for folder in /run /var/lib/nfs; do mount -t tmpfs own $folder; done
    lock_daemons
}

# on CLIENT COMMAND... runs a command on a client.
on() {
    client=$1
    shift
    nsenter --net --uts --mount --target "$(cat /tmp/clients/$client)" "$@"
}

# unplug CLIENT pulls a client's cable. For the servers, that is the same as a power cut.
unplug() { ip link set $1 down; }
