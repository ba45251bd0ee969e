"""Makes up the files of a Proxmox VE server: the node pve1 of a cluster with pve2."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from kvorum.workflows.pve_import import before_move

PASSWORD, TOKEN = "Hello world!", "6f1b1c1e-7c0a-4a36-9f0e-0123456789ab"
SHA256 = "$5$saltstring$5B8vYYiY.CVt1RlTTf8KbXBH3hsxY/GNooZaBBGWEc5"
"""The hash of ``PASSWORD`` from ``openssl passwd -5``."""
TOTP = '{"id":"t","description":"phone","created":1,"entry":"otpauth://totp/a?secret=JBSWY3DPEHPK3PXP"}'


def vm(vmid: int, storage: str = "local-lvm", more: str = "") -> str:
    """Returns a tiny VM's configuration."""
    disk = f"vm-{vmid}-disk-0" if storage == "local-lvm" else f"{vmid}/vm-{vmid}-disk-0.qcow2"
    return (
        f"#Its disk is {storage}:{disk}\nmemory: 32\nname: vm{vmid}\nonboot: 1\nvga: none\n"
        f"scsi0: {storage}:{disk},size=1M\nscsihw: virtio-scsi-pci\n"
        f"smbios1: uuid=00000000-0000-4000-8000-{vmid:012}\n{more}"
    )


STORE = {
    "corosync.conf": "nodelist {\n  node {\n    name: pve1\n  }\n  node {\n    name: pve2\n  }\n}\n",
    "storage.cfg": "dir: local\n\tpath /var/lib/vz\n\tcontent iso,vztmpl,backup,snippets\n\n"
    "lvmthin: local-lvm\n\tthinpool data\n\tvgname pve\n\tcontent rootdir,images\n\n"
    "cifs: nas\n\tpath /mnt/pve/nas\n\tserver 192.0.2.5\n\tshare vms\n\tcontent images,backup\n"
    "\tusername pve\n\n"
    "zfspool: tank\n\tpool tank\n\tnodes pve2\n\n"
    "rbd: ceph\n\tpool vms\n\tcontent images\n\tkrbd 0\n\n"
    "cephfs: isos\n\tpath /mnt/pve/isos\n\tcontent iso\n\tfs-name cephfs\n\n"
    "glusterfs: files\n\tpath /mnt/pve/files\n\tcontent iso\n\n"
    "pbs: vault\n\tdatastore a\n\tserver 192.0.2.6\n\tusername a@pbs\n\tencryption-key 1\n",
    "ceph.conf": "[global]\n\tmon_host = 192.0.2.11 192.0.2.12\n",
    "priv/storage/nas.pw": "password=secret-of-nas\n",
    "priv/storage/vault.enc": f'{{"kdf":null,"data":"{"A" * 43}="}}\n',
    "priv/ceph/isos.secret": "secret-of-cephfs\n",
    "priv/ceph/ceph.keyring": "[client.admin]\n\tkey = secret-of-ceph\n",
    "nodes/pve1/qemu-server/100.conf": vm(100),
    "nodes/pve1/qemu-server/101.conf": vm(101, "nas", "hookscript: local:snippets/hook.sh\n"),
    "nodes/pve1/lxc/200.conf": "hostname: dns\nrootfs: local-lvm:vm-200-disk-0,size=8G\n",
    "nodes/pve2/qemu-server/110.conf": vm(110, "nas"),
    "nodes/pve1/config": "acme: account=default,domains=pve1.example.com\nstartall-onboot-delay: 30\n",
    "priv/acme/default": '{"directory":"https://ca.invalid","location":"x","key":"secret-of-acme"}',
    "nodes/pve1/pve-ssl.key": "old key\n",
    "nodes/pve1/pve-ssl.pem": "old certificate\n",
    "nodes/pve1/lrm_status": "{}",
    "priv/authkey.key": "old key\n",
    "priv/pve-root-ca.key": "old key\n",
    "priv/authorized_keys": "ssh-rsa AAA root@pve1\n",
    "datacenter.cfg": "keyboard: de\nmigration: network=10.0.0.0/24,type=secure\n",
    "domains.cfg": "pam: pam\n\ttfa type=oath\n\n"
    "ldap: corp\n\tbase_dn dc=example\n\tserver1 192.0.2.7\n\tuser_attr uid\n",
    "priv/realm/corp.pw": "secret-of-corp\n",
    "user.cfg": "user:root@pam:1:0:::root@example.org::x:\nuser:anna@pve:1:0:Anna::::x:\n"
    "user:bob@corp:1:0::::::\ntoken:anna@pve!ci:0:1::\ntoken:root@pam!terraform:0:0::\n"
    "group:ops:anna@pve::\npool:web::100,110:nas:\nrole:Power:VM.PowerMgmt:\n"
    "acl:1:/:@ops:PVEAuditor:\nacl:1:/vms/100:anna@pve:Power:\nacl:1:/vms/110:anna@pve:Power:\n"
    "acl:1:/nodes/pve1:bob@corp:PVESysAdmin:\nacl:1:/storage/nas:bob@corp:PVEDatastoreUser:\n",
    "priv/shadow.cfg": f"anna:{SHA256}:\n",
    "priv/token.cfg": f"anna@pve!ci {TOKEN}\nroot@pam!terraform {TOKEN}\n",
    "priv/tfa.cfg": f'{{"users":{{"anna@pve":{{"totp":[{TOTP}]}},"root@pam":{{"totp":[{TOTP}]}}}}}}',
    "jobs.cfg": "vzdump: nightly\n\tschedule 21:00\n\tenabled 1\n\tstorage nas\n\tvmid 100,110,200\n\n"
    "vzdump: weekly\n\tschedule sun 01:00\n\tall 1\n\texclude 101\n\tstorage nas\n",
    "replication.cfg": "local: 100-0\n\ttarget pve2\n\tschedule */15\n\tsource pve1\n",
    "ha/resources.cfg": "vm: 101\n\tgroup fast\n\tstate started\n\nvm: 110\n\tstate started\n\nct: 200\n",
    "ha/groups.cfg": "group: fast\n\tnodes pve1:2,pve2:1\n",
    "ha/rules.cfg": "resource-affinity: apart\n\taffinity negative\n\tresources vm:101,vm:110\n",
    "ha/manager_status": "{}",
    "notifications.cfg": "gotify: phone\n\tserver https://192.0.2.8\n\n"
    "matcher: errors\n\tmatch-field exact:hostname=pve1\n\ttarget phone\n",
    "priv/notifications.cfg": "gotify: phone\n\ttoken secret-of-phone\n",
    "mapping/usb.cfg": "stick\n\tmap id=1a86:55d4,node=pve1\n\tmap id=1a86:55d4,node=pve2\n",
    "firewall/100.fw": "[OPTIONS]\nenable: 1\n",
    "firewall/cluster.fw": "[OPTIONS]\nenable: 1\n",
    "sdn/zones.cfg": "simple: lab\n",
    ".members": "{}",
}
SYSTEM = {
    "etc/hostname": "pve1\n",
    "etc/network/interfaces": "auto vmbr0\niface vmbr0 inet dhcp\n",
    "etc/iscsi/initiatorname.iscsi": "InitiatorName=iqn.1993-08.org.debian:01:abc\n",
    "proc/cmdline": "root=/dev/mapper/pve-root intel_iommu=on\n",
    "proc/mounts": "/dev/mapper/pve-root / ext4 rw 0 0\n//192.0.2.5/vms /mnt/pve/nas cifs rw 0 0\n",
    "var/lib/vz/snippets/hook.sh": "#!/bin/sh\n",
}


def make_tree(
    root: Path, store: Mapping[str, str | bytes], system: Mapping[str, str | bytes] = SYSTEM
) -> Path:
    """Write a server's files below ``root``, with the links that /etc/pve has."""
    for name, content in {**{f"etc/pve/{name}": text for name, text in store.items()}, **system}.items():
        (path := root / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        path.chmod(0o755 if name.endswith(".sh") else 0o640)
    node = (root / "etc/hostname").read_text().strip()
    for link, target in (("local", f"nodes/{node}"), ("qemu-server", f"nodes/{node}/qemu-server")):
        (root / "etc/pve" / link).symlink_to(target)
    return root


def run_script(root: Path) -> tuple[Path, str]:
    """Run the script on a tree. Returns the archive and what the script prints."""
    target = root.with_name(f"{root.name}.tar.gz")
    return target, before_move.run(root, target)
