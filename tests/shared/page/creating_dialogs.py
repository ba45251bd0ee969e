"""Lists the page's dialogs that create something, each with the shortest API call that asks for the same."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from kvorum.node.setup.facts import Disk, Facts
from kvorum.node.setup.proposal import propose

VM, NOTIFY = "/nodes/n1/qemu/100", "/cluster/notifications"
CONTAINER, OVA = "/nodes/n1/lxc/200", "local:import/shop.ova"
ISO, TEMPLATE = "local:iso/setup.iso", "local:vztmpl/debian-13-standard_13.1-1_amd64.tar.zst"
IMAGE, BACKUP = "local:vztmpl/app_1.tar", "local:backup/vzdump-qemu-900-2026_03_13-21_00_04.vma.zst"
VMX = "local:import/web/web.vmx"
READ_BACK = "Terraform reads it back, and would plan to remove a value that it has not sent"
AS_BEFORE = "programs rely on Proxmox VE's default, and the page shows its proposal"
DELETES = "the API deletes no backup unless it is asked to, and the page shows its rules"
FROM_SERVER = "the page shows what the server proposes for the image and the node, for the user to edit"
HARDWARE = "the API adds no hardware that the caller has not named, and the page shows its proposal"
OPTIONS = "Terraform compares each option of a device, so the server adds none"
STATUS, RESOURCES, INTERFACES = "/cluster/status", "/cluster/resources", "/nodes/n1/network"


@dataclass(frozen=True)
class Dialog:
    """One dialog, as a user leaves it who fills in only what is required."""

    source: str
    """The component and the function of ui/src/api with which it creates, as ``folder/File: function``."""
    view: str
    clicks: Sequence[str]
    """The buttons and menu items that open it: a name, ``Region > Name``, or ``/`` and a pattern."""
    call: str
    """The shortest call. Its parameters are those that the API requires, or that the user has chosen."""
    typed: Mapping[str, str | bool] = field(default_factory=dict)
    """The user's input, by the field's id or ``Label TEXT``. ``Button NAME`` leads to the next form."""
    differs: Mapping[str, str] = field(default_factory=dict)
    """The parameters in which the page must differ from the API, each with the reason.

    ``KEY.OPTION`` is one option of a device that both requests have.
    """
    answers: Mapping[str, object] = field(default_factory=dict)
    """The test's own answers, by path, for what its cluster lacks."""
    submit: str = ""
    """The name of the button that creates, if it is not the form's own."""


def _of(*keys: str) -> dict[str, str]:
    return dict.fromkeys(keys, READ_BACK)


def _special(item: str, setting: str, *options: str) -> Dialog:
    """A VM's special device, with the options that the page proposes."""
    return Dialog(
        "hardware/MakeDialog: setDevices",
        "guest/100/hardware",
        ["Hardware > Add", item],
        f"{VM}/config {setting}",
        {"storage-images": "local"} if "local:" in setting else {},
        _options(setting.partition("=")[0], *options),
    )


def _options(key: str, *names: str) -> dict[str, str]:
    return {f"{key}.{name}": OPTIONS for name in names}


def _on_disk(item: str, call: str, typed: Mapping[str, str | bool]) -> Dialog:
    disk = {"devpath": "/dev/sdb", "size": 1 << 30, "gpt": 0, "mounted": 0, "osdid": -1, "osdid-list": []}
    return Dialog(
        "disks/DisksTab: makeOnDisks",
        "node/n1/disks",
        ["Disks > Create", item],
        f"/nodes/n1/disks/{call} name=tank",
        {"field-name": "tank", **typed},
        {"add_storage": AS_BEFORE},
        {"/nodes/n1/disks/list": [disk]},
    )


def _pci(vmid: int, *options: str) -> Dialog:
    device = {"id": "0000:01:00.0", "class": "0x020000", "vendor": "0x8086", "device": "0x1533"}
    return Dialog(
        "hardware/HostDeviceDialog: setOptions",
        f"guest/{vmid}/hardware",
        ["Hardware > Add", "PCI device"],
        f"/nodes/n1/qemu/{vmid}/config hostpci0=0000:01:00.0",
        {"source": "0000:01:00.0"},
        _options("hostpci0", *options),
        {"/nodes/n1/hardware/pci": [device | {"iommugroup": 1}]},
    )


_BRIDGE = {"iface": "vmbr0", "type": "bridge", "active": 1, "address": "192.0.2.1", "cidr": "192.0.2.1/24"}
_STICK = {"busnum": 1, "usbpath": "2", "class": 0, "vendid": "1234", "prodid": "5678"}
_NEW_SERVER = Facts("n1", disks=[Disk("sdb", 1 << 40, "SSD", "S2")])
_NEW_VM = _of("agent", "cores", "memory", "onboot", "ostype", "scsihw", "sockets") | dict.fromkeys(
    ("net0", "scsi0"), HARDWARE
)
DIALOGS = {
    "backup job": Dialog(
        "backup/JobDialog: addJob",
        "datacenter/backups",
        ["Backup jobs > Add"],
        "/cluster/backup all=1 schedule=02:00 storage=local",
        differs={"prune-backups": DELETES},
    ),
    "snapshot job": Dialog(
        "snapshots/JobDialogs: addJob",
        "datacenter/snapshots",
        ["Snapshot jobs > Add"],
        "/kvorum/snapshot-jobs id=auto all=1",
    ),
    "replication job": Dialog(
        "replication/ReplicationTab: addJob",
        "guest/100/replication",
        ["Replication > Add"],
        "/cluster/replication id=100-0 target=n2 type=local",
    ),
    "sync job": Dialog(
        "realms/RealmsTab: addSyncJob",
        "datacenter/realms",
        ["Sync jobs > Add"],
        "/cluster/jobs/realm-sync/sync-office realm=office schedule=hourly scope=both",
    ),
    "protect": Dialog(
        "protection/ProtectDialog: protectGuests",
        "guest/100/summary",
        ["Protect this VM"],
        "/kvorum/cluster/protect vms=100",
    ),
    "backup": Dialog(
        "backup/BackupDialog: backUp",
        "guest/100/timeline",
        ["Back up now"],
        "/nodes/n1/vzdump vmid=100 storage=shared",
    ),
    "place off site": Dialog(
        "backup/OffsiteDialog: addOffsite",
        "datacenter/backups",
        ["Add a place off site"],
        "/kvorum/cluster/offsite storage=offsite repository=sftp:nas.invalid:/b password=long-enough",
        {"server": "sftp", "repository": "nas.invalid:/b", "password": "long-enough", "again": "long-enough"},
        {"prune-backups": DELETES},
    ),
    "snapshot": Dialog(
        "snapshots/SnapshotDialogs: takeSnapshot",
        "guest/100/timeline",
        ["Take snapshot"],
        f"{VM}/snapshot snapname=first",
        {"snapname": "first"},
    ),
    "clone": Dialog(
        "guest/MoreDialogs: cloneGuest",
        "guest/100/summary",
        ["More", "Clone…"],
        f"{VM}/clone newid=300",
        {"newid": "300"},
    ),
    "VM in the wizard": Dialog(
        "create/CreateWizard: createFittingVm",
        "guest/100/summary",
        ["Create VM", "Choose every setting"],
        "/nodes/n1/qemu vmid=300",
        {"vmid": "300"},
        _NEW_VM,
    ),
    "VM from a CD": Dialog(
        "create/LaunchDialog: createGuest",
        "guest/100/summary",
        ["Create VM"],
        f"/nodes/n1/qemu vmid=102 ide2={ISO},media=cdrom",
        {"field-image": ISO},
        _NEW_VM | {"start": AS_BEFORE},
    ),
    "VM from a cloud image": Dialog(
        "create/LaunchDialog: launchVm",
        "guest/100/summary",
        ["Create VM"],
        "/kvorum/nodes/n1/launch image=debian sshkeys=ssh-ed25519%20AAAA",
        {"field-sshkeys": "ssh-ed25519 AAAA"},
    ),
    "container": Dialog(
        "container/CreateDialog: createGuest",
        "guest/100/summary",
        ["Create container"],
        f"/nodes/n1/lxc vmid=102 ostemplate={TEMPLATE}",
        differs=_of("cores", "memory", "onboot", "features")
        | {"net0": HARDWARE, "rootfs": HARDWARE, "start": AS_BEFORE},
    ),
    "application": Dialog(
        "container/ApplicationDialog: launchApplication",
        "storage/n1/local",
        ["/Create.*app_1"],
        f"/kvorum/nodes/n1/applications image={IMAGE}",
        differs=dict.fromkeys(
            ("hostname", "image-volumes", "net0", "storage", "vmid", "volume"), FROM_SERVER
        ),
    ),
    "restore": Dialog(
        "backup/RestoreDialog: createGuest",
        "storage/n1/local",
        ["/Restore vzdump"],
        f"/nodes/n1/qemu vmid=900 archive={BACKUP}",
    ),
    "disk": Dialog(
        "hardware/DeviceDialog: setDevices",
        "guest/100/hardware",
        ["Hardware > Add", "Disk"],
        f"{VM}/config scsi1=local:32",
        differs=_options("scsi1", "format", "discard", "iothread", "ssd"),
    ),
    "network card": Dialog(
        "hardware/DeviceDialog: setDevices",
        "guest/100/hardware",
        ["Hardware > Add", "Network card"],
        f"{VM}/config net0=virtio",
    ),
    "CD drive": Dialog(
        "hardware/DeviceDialog: setDevices",
        "guest/100/hardware",
        ["Hardware > Add", "CD drive"],
        f"{VM}/config ide2=none,media=cdrom",
    ),
    "cloud-init drive": _special("Cloud-init drive", "ide0=local:cloudinit"),
    "EFI disk": _special("EFI disk", "efidisk0=local:1", "efitype", "format"),
    "TPM": _special("TPM", "tpmstate0=local:1", "version"),
    "random numbers": _special("Random numbers", "rng0=source=/dev/urandom"),
    "mount point": Dialog(
        "container/DeviceForm: setOptions",
        "guest/200/hardware",
        ["Resources > Add", "Mount point"],
        f"{CONTAINER}/config mp0=local:8,mp=/data",
        {"field-mp": "/data"},
        _options("mp0", "format"),
    ),
    "bind mount": Dialog(
        "container/DeviceForm: setOptions",
        "guest/200/hardware",
        ["Resources > Add", "Directory of the node"],
        f"{CONTAINER}/config mp0=/srv,mp=/data",
        {"field-volume": "/srv", "field-mp": "/data"},
    ),
    "container's card": Dialog(
        "container/DeviceForm: setOptions",
        "guest/200/network",
        ["Network > Add"],
        f"{CONTAINER}/config net0=name=eth0,bridge=inner",
        {"field-bridge": "inner"},
        _options("net0", "ip"),
    ),
    "clone of a replica": Dialog(
        "replication/CopyDialogs: cloneCopy",
        "guest/101/timeline",
        ["/^Actions for Replica", "Open as a clone"],
        "/kvorum/copies/101/clone newid=102 node=n2",
        differs={"copy": "the user has picked its row", "start": AS_BEFORE},
    ),
    "appliance": Dialog(
        "storage/ImportDialog: createGuest",
        "storage/n1/local",
        ["Import shop.ova"],
        "/nodes/n1/qemu vmid=102",
        differs=dict.fromkeys(("boot", "cores", "memory", "name", "net0", "sata0"), FROM_SERVER),
    ),
    "directory on a disk": _on_disk("Directory", "directory device=/dev/sdb", {"field-device": "/dev/sdb"}),
    "ZFS pool": _on_disk("ZFS pool", "zfs devices=/dev/sdb raidlevel=single", {"Label /dev/sdb": True}),
    "port forward": Dialog(
        "networks/dialogs: addForward",
        "datacenter/networks",
        ["Forward a port"],
        "/kvorum/cluster/forwards port=8080 vmid=101",
        {"field-port": "8080"},
    ),
    "permission": Dialog(
        "access/PermissionsTab: grant",
        "datacenter/permissions",
        ["Permissions > Add"],
        "/access/acl path=/ users=root@pam roles=PVEAuditor",
        {"field-who": "root@pam", "field-place": "/", "field-roles": "PVEAuditor"},
    ),
    "HA resource": Dialog(
        "ha/dialogs: addResource",
        "datacenter/ha",
        ["Guests under HA > Add"],
        "/cluster/ha/resources sid=vm:100",
    ),
    "HA rule": Dialog(
        "ha/Rules: addRule",
        "datacenter/ha",
        ["Add a rule"],
        "/cluster/ha/rules rule=near type=node-affinity resources=vm:101 nodes=n1",
        {"rule": "near", "Label 101": True, "Label n1": True},
    ),
    "storage": Dialog(
        "storage/AddDialog: addStorage",
        "datacenter/storage",
        ["Storage > Add", "Directory"],
        "/storage type=dir storage=usb path=/mnt/usb",
        {"storage": "usb", "path": "/mnt/usb"},
        _of("content"),
    ),
    "network": Dialog(
        "networks/dialogs: createNetwork",
        "datacenter/networks",
        ["Create network"],
        "/kvorum/cluster/networks name=lab",
        {"field-name": "lab"},
    ),
    "bridge": Dialog(
        "network/InterfaceDialog: makeInterface",
        "node/n1/network",
        ["Interfaces > Create", "Bridge"],
        "/nodes/n1/network iface=vmbr7 type=bridge",
        {"iface": "vmbr7"},
        _of("autostart"),
    ),
    "user": Dialog(
        "access/UsersTab: addEntry",
        "datacenter/users",
        ["Users > Add"],
        "/access/users userid=ann@pve password=long-enough",
        {"field-userid": "ann", "field-password": "long-enough"},
    ),
    "group": Dialog(
        "access/UsersTab: addEntry",
        "datacenter/users",
        ["Groups > Add"],
        "/access/groups groupid=staff",
        {"field-groupid": "staff"},
    ),
    "role": Dialog(
        "access/PermissionsTab: addEntry",
        "datacenter/permissions",
        ["Roles > Add"],
        "/access/roles roleid=Look privs=VM.Audit",
        {"field-roleid": "Look", "field-privs-VM.Audit": True},
    ),
    "token": Dialog(
        "access/AllTokensTab: createToken",
        "datacenter/tokens",
        ["API tokens > Add"],
        "/access/users/root@pam/token/tool",
        {"field-tokenid": "tool"},
    ),
    "realm": Dialog(
        "realms/RealmList: addRealm",
        "datacenter/realms",
        ["Realms > Add"],
        "/access/domains realm=lab type=ldap server1=ldap.invalid base_dn=dc=lab user_attr=uid",
        {"field-realm": "lab", "field-server1": "ldap.invalid", "field-base_dn": "dc=lab"},
    ),
    "own token": Dialog(
        "account/TokensTab: addToken",
        "datacenter/pools",
        ["/root@pam", "/account", "API tokens"],
        "/access/users/root@pam/token/tool",
        {"tokenid": "tool"},
    ),
    "DNS plugin": Dialog(
        "certificates/Plugins: addPlugin",
        "datacenter/certificates",
        ["DNS plugins > Add"],
        "/cluster/acme/plugins id=dns type=dns api=cf",
        {"field-id": "dns", "field-api": "cf"},
    ),
    "pool": Dialog(
        "pools/PoolsTab: addPool", "datacenter/pools", ["Pools > Add"], "/pools poolid=a", {"poolid": "a"}
    ),
    "firewall rule": Dialog(
        "firewall/Rules: requests",
        "datacenter/firewall",
        ["Rules for all nodes > Add"],
        "/cluster/firewall/rules type=in action=ACCEPT proto=tcp dport=80",
        {"field-dport": "80"},
        {
            "kvorum-pos": "Ansible expects a new rule at the top, and the page shows its place",
            "enable": "a node with the previous release would add the rule disabled",
        },
    ),
    "alias": Dialog(
        "firewall/Names: requests",
        "datacenter/firewall",
        ["Aliases > Add"],
        "/cluster/firewall/aliases name=nas cidr=192.0.2.5",
        {"field-name": "nas", "field-cidr": "192.0.2.5"},
    ),
    "IP set": Dialog(
        "firewall/Names: requests",
        "datacenter/firewall",
        ["IP sets > Add"],
        "/cluster/firewall/ipset name=staff",
        {"field-name": "staff"},
    ),
    "security group": Dialog(
        "firewall/Names: requests",
        "datacenter/firewall",
        ["Security groups > Add"],
        "/cluster/firewall/groups group=web",
        {"field-group": "web"},
    ),
    "target from a preset": Dialog(
        "notifications/TargetDialog: savePreset",
        "datacenter/notifications",
        ["Add target"],
        f"/kvorum{NOTIFY}/targets preset=ntfy name=ntfy topic=mine server=https://ntfy.sh",
        {"topic": "mine"},
    ),
    "target": Dialog(
        "notifications/TargetDialog: addTarget",
        "datacenter/notifications",
        ["Add target"],
        f"{NOTIFY}/endpoints/smtp name=smtp server=mail.invalid from-address=a@example.org "
        "mailto=b@example.org",
        {
            "type": "smtp",
            "server": "mail.invalid",
            "from-address": "a@example.org",
            "mailto": "b@example.org",
        },
    ),
    "matcher": Dialog(
        "notifications/MatcherDialog: addMatcher",
        "datacenter/notifications",
        ["Add rule"],
        f"{NOTIFY}/matchers name=all target=mail-to-root",
        {"name": "all", "target-mail-to-root": True},
    ),
    "metric server": Dialog(
        "metrics/MetricsTab: addServer",
        "datacenter/metrics",
        ["Metric servers > Add"],
        "/cluster/metrics/server/home type=influxdb server=db.invalid port=8086",
        {"field-id": "home", "field-server": "db.invalid", "field-port": "8086"},
        {"influxdbproto": AS_BEFORE},
    ),
    "mapping": Dialog(
        "mappings/MappingDialog: addMapping",
        "datacenter/mappings",
        ["Add a directory mapping"],
        "/cluster/mapping/dir id=media map=node=n1,path=/srv",
        {"id": "media", "entry-0": "/srv"},
    ),
    "PCI device": _pci(100),
    "PCI device on q35": _pci(101, "pcie"),
    "shared directory": Dialog(
        "hardware/HostDeviceDialog: setOptions",
        "guest/100/hardware",
        ["Hardware > Add", "Shared directory"],
        f"{VM}/config virtiofs0=films",
        {"source": "films"},
    ),
    "USB device": Dialog(
        "hardware/UsbDialog: setOptions",
        "guest/100/hardware",
        ["Hardware > Add", "USB device"],
        f"{VM}/config usb0=host=1234:5678",
        {"usb": "1-2"},
        answers={"/nodes/n1/hardware/usb": [_STICK]},
    ),
    "container's device": Dialog(
        "container/DeviceForm: setOptions",
        "guest/200/hardware",
        ["Resources > Add", "Device"],
        f"{CONTAINER}/config dev0=/dev/net/tun",
        {"field-found": "/dev/net/tun"},
        _options("dev0", "mode"),
        {"/kvorum/nodes/n1/container-devices": ["/dev/net/tun"]},
    ),
    "ACME account": Dialog(
        "certificates/Accounts: registerAccount",
        "datacenter/certificates",
        ["ACME accounts > Add"],
        "/cluster/acme/account contact=a@example.org tos_url=https://ca.invalid/terms",
        {"field-contact": "a@example.org", "Button Continue": True, "field-agreed": True},
        answers={"/cluster/acme/meta": {"termsOfService": "https://ca.invalid/terms"}},  # no CA is asked
    ),
    "join token": Dialog(
        "cluster/InformationDialog: makeToken",
        "datacenter/cluster",
        ["Join Information"],
        "/kvorum/cluster/tokens",
        submit="Create a join token",
    ),
    "VM from VMware": Dialog(
        "vmware/ImportWizard: importVm",
        "storage/n1/local",
        ["/Import web", "Next"],
        f"/kvorum/nodes/n1/qemu/102/import manifest={VMX} storage=local",  # 0.6's name for `source`
        {"Label Storage for": "local", "field-bridge-VM%20Network": "vmbr0"},
        {"format": "each command takes the storage's format, and an interrupted import must keep its own"},
        {INTERFACES: [_BRIDGE]},
    ),
    "cluster": Dialog(
        "cluster/CreateDialog: createCluster",
        "datacenter/cluster",
        ["Create Cluster"],
        "/cluster/config clustername=home",
        {"clustername": "home"},
        {"link0": "the page shows an address also if the node's name has none, where the API refuses"},
        {STATUS: [{"type": "node", "id": "node/n1", "name": "n1", "online": 1, "local": 1}]}
        | {INTERFACES: [_BRIDGE]},
    ),
    "first storage": Dialog(
        "datacenter/serverSteps: makeFirstStorage",
        "datacenter/summary",
        ["First steps > Make storage"],
        "/kvorum/nodes/n1/setup/storage on=sdb",
        {"field-typed": "sdb"},
        answers={
            RESOURCES: [{"type": "node", "id": "node/n1", "node": "n1", "status": "online"}],
            "/kvorum/nodes/n1/setup": {"daemon": 1, "proposal": propose(_NEW_SERVER)},
        },
    ),
}
