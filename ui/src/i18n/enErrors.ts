/** The sentences for the codes of errors, and the texts of their buttons, in English. */
export const enErrors = {
  unlock: "Unlock",
  unlockText:
    "Unlock the guest only if no task is working on it. An interrupted task may have left its work half done.",
  enable: "Enable storage",
  endMaintenance: "End maintenance",
  confirm: "Confirm",
  done: "Done. You can try again now.",
  open: "Open {view}",
  /** Maps a code to its sentences, with {name} for each of its values. */
  sentences: {
    "invalid-parameters": "Some entries are not valid.",
    "parameter-missing": "Enter a value.",
    "too-small": "Enter at least {minimum}.",
    "too-large": "Enter at most {maximum}.",
    "wrong-form": "This is not valid. It should look like {example}",
    "target-unreachable": "The target's server can't be reached. Check its address, and the node's network.",
    "target-refuses-login": "The target's server refuses the login. Check the password or the token.",
    "target-refuses-message": "The target's server refuses the message. Check the target's settings.",
    "target-in-use": "The rule {matcher} sends to {target}. Take the target out of that rule first.",
    "no-sendmail": "The node has no mail server. Add another target, such as e-mail or ntfy.",
    "out-of-range": "Enter a number from {minimum} to {maximum}.",
    "not-a-port": "“{word}” is not a port. Enter a number up to 65535, or a name such as https.",
    "not-above": "Enter more than {limit}.",
    "not-a-number": "Enter a number, such as 1.5.",
    "not-a-whole-number": "Enter a whole number, such as 4.",
    "not-a-choice": "Choose one of these: {choices}.",
    "too-short": "Enter at least {minimum} characters.",
    "too-long": "Enter at most {maximum} characters.",
    "invalid-name":
      "This name is not valid. Begin with a letter, and use only A to Z, digits and these signs: {signs}",
    "invalid-short-name": "Enter 2 to {maximum} letters from A to Z and digits. Begin with a letter.",
    "invalid-variable": "“{name}” is not a variable. Write NAME=VALUE, one on each line.",
    "invalid-ssh-key": "This is not a public SSH key. Enter one on each line, such as ssh-ed25519 AAAA…",
    "image-failed":
      "{guest} has the other image, but its program has failed. Its summary offers the way back.",
    "invalid-schedule": "This schedule is not valid. Write for example */15, 02:00 or sat 02:00.",
    "name-reserved": "Names that begin with {prefix} are reserved. Choose another one.",
    "name-taken": "The name {name} already exists. Choose another one.",
    edited:
      "Somebody else has changed these settings meanwhile, so nothing was saved. Check them, then save again.",
    "internal-error": "Kvorum has met an unexpected error. The node's journal has it as incident {incident}.",
    "login-failed": "Authentication failed. Check what you entered, and try again.",
    "session-expired": "Your session has expired. Log in again.",
    "wrong-one-time-password":
      "This is not the app's current code. Check that the clocks of the node and the phone are right.",
    "privilege-missing": "You lack the privilege {privileges} on {path}. Ask an administrator for it.",
    "root-only": "Only root@pam may do this.",
    "pool-not-empty": "Pool {pool} is not empty. Remove its members and the pools in it first.",
    "no-quorum":
      "Nothing can be changed now, because the node has no quorum or can't write the cluster's configuration.",
    "outcome-unknown": "It is not known whether the change took effect. Check that before you try again.",
    "node-unreachable": "Node {node} does not answer.",
    "node-offline": "Node {node} is offline. Start it, or choose another node.",
    "no-wake-address": "No network card is set that could wake {node}. Switch it on by hand.",
    "daemon-down":
      "The node's service pvedaemon does not answer. If it is restarting, try again in a moment.",
    "package-missing": "The node lacks the Debian package {package}. Install it there.",
    "file-reader-missing": "Node {node} needs the package libguestfs to read the files of a VM.",
    "files-opening": "The files are still being opened. Try again in a moment.",
    "task-interrupted": "The task was interrupted, because the node or its service pvedaemon restarted.",
    "join-has-guests":
      "This node has guests: {guests}. Select “Keep this node's guests and storages” to take them along.",
    "join-guests-running": "Guest {vmids} is running. Shut down all guests of this node before it joins.",
    "join-ids-taken":
      "The cluster already uses ids of this node's guests. Select “Give these guests free ids”.",
    "join-name-taken":
      "The cluster already has a node {node}. Rename this node, or remove the other one from the cluster.",
    "join-clocks-differ":
      "The clocks of this node and {host} differ by {seconds} s. Switch on time synchronisation on both.",
    "join-unreachable":
      "This node can't reach {host}. Check the address, that Kvorum runs there, and that its firewall allows TCP port {port}.",
    "join-wrong-password": "{host} refuses the password of root@pam. Enter the root password of that node.",
    "join-wrong-fingerprint":
      "{host} shows a certificate with another fingerprint: {fingerprint}. Check the address, and copy the join information from that node again.",
    "join-token-invalid": "The token is unknown, used or expired. Create a new one on the cluster's page.",
    "guest-id-taken": "Guest {vmid} already exists on {node}. Choose another id.",
    "guest-moved": "Guest {vmid} is now on node {node}.",
    "guest-missing": "There is no guest {vmid}.",
    "guest-locked":
      "Guest {vmid} is locked ({lock}). Wait until that task has ended. If no task is running, unlock the guest.",
    "guest-hibernated": "VM {vmid} is hibernated. Resume it first.",
    "guest-busy": "Another task is working on guest {vmid}. Try again when it has ended.",
    "guest-running": "Guest {vmid} is running. Shut it down first.",
    "guest-already-running": "Guest {vmid} is already running.",
    "guest-not-running": "Guest {vmid} is not running.",
    "guest-protected":
      "Guest {vmid} and its disks can't be deleted. Switch off “Prevent deletion” in the guest's options first.",
    "guest-has-snapshots":
      "VM {vmid} can't become a template while it has snapshots. Delete them first: {snapshots}.",
    "guest-has-clones": "The disk {clone} of a linked clone needs template {vmid}. Remove the clones first.",
    "shutdown-timed-out":
      "Guest {vmid} did not shut down within {seconds} s. Look at its console, or stop it at once.",
    "start-failed": "QEMU could not start VM {vmid}. The task's log has the reason.",
    "agent-not-configured":
      "VM {vmid} runs without the guest agent. Switch it on in the VM's options, then shut the VM down and start it.",
    "no-serial-port": "VM {vmid} has no serial port. Add one, then shut the VM down and start it.",
    "bridge-missing":
      "The node has no bridge {bridge}. Create it, or choose another bridge for the guest's network card.",
    "drive-volume-missing":
      "The disk {drive} of guest {vmid} does not exist: {volume}. Check its storage, or restore a backup.",
    "cd-missing": "The CD {volume} in the drive {drive} of VM {vmid} does not exist on this node. Eject it.",
    "snapshots-unsupported":
      "The disk {drive} of VM {vmid} can't have snapshots on storage {storage} in its format. Move it under Hardware, and take the proposed format, on this storage or on one with snapshots.",
    "snapshot-needs-disk":
      "Snapshot {snapshot} needs the disk {drive} of VM {vmid} where it is. Delete the snapshots first, or keep the original.",
    "image-unreachable":
      "The node could not download the image {image}. Check its way to the internet, or set a proxy in the cluster's options. The next try goes on where this one ended.",
    "image-not-signed":
      "The image {image} does not have its publisher's signature, so it was not used. Try again later.",
    "image-unknown": "The registry has no image {image}. Check the name and the tag.",
    "image-other-architecture":
      "The image {image} is not made for this node's processors. Choose another image or tag.",
    "registry-wants-login":
      "The image {image} does not exist, or needs a login. Check the name, or upload a private image to a storage.",
    "registry-limits-requests":
      "The registry of {image} has had too many requests from this address. Try again later.",
    "application-failed": "Container {vmid} is created, but its program has failed. Its log says why.",
    "local-cd":
      "VM {vmid} can't migrate, because the target lacks the CD {volume}. Eject it, then try again.",
    "local-device":
      "VM {vmid} can't migrate, because it uses a device of its node ({key}). Remove the device, or shut the VM down.",
    "migration-failed": "{guest} was not migrated, and stays on {node}. The task's log has the reason.",
    "storage-missing": "There is no storage {storage}. Add it, or choose another one.",
    "storage-disabled": "Storage {storage} is disabled.",
    "storage-not-on-node":
      "Storage {storage} is not available on {node}. Add that node in the storage's settings.",
    "storage-unavailable": "Storage {storage} is not available. Check its server or its disk.",
    "storage-test-failed": "The test on {node} failed, so storage {storage} was not added: {reason}",
    "storage-untested": "Storage {storage} was added without a test, because {node} does not use it.",
    "key-to-save": "Keep a copy of {file} outside the cluster. Without it, nobody can restore the backups.",
    "key-kept": "The previous encryption key is now in {file}, where restores find it. Keep your copy too.",
    "content-not-allowed":
      "Storage {storage} does not allow the content “{content}”. Allow it in the storage's settings, or choose another storage.",
    "no-space": "There is not enough free space. Free some, or choose another storage.",
    "disk-exceeds-storage":
      "The disk would have {size}, but the whole storage {storage} has only {total}. Check the unit.",
    "memory-exceeds-node":
      "The VM can't start with {size} of memory, because node {node} has only {total}. Give it less.",
    "minimum-above-memory": "The minimum must not be more than the memory of {memory} MiB.",
    "reboot-would-fail":
      "VM {vmid} keeps running, because it could not start again: {volume} is missing. Take it out of the drive under Hardware.",
    "breaks-dependents": "Something that depends on this no longer works.",
    "volume-missing": "{volume} does not exist.",
    "volume-needed": "{volume} can't be removed, because a guest, a replica or a task still needs it.",
    "volume-protected": "The backup {volume} is pinned. Unpin it first.",
    "file-exists": "{name} already exists. Remove that file first, or choose another name.",
    "checksum-mismatch":
      "The file does not have the expected checksum. Check the checksum and its algorithm, or fetch the file again.",
    "ha-off": "HA is not enabled on any node.",
    "ha-disarmed": "HA is disarmed, and follows no orders. Arm it first.",
    "ha-manages-guest": "HA manages {guest}. Remove it from HA first.",
    "ha-gave-up":
      "HA gave up on {guest} after an error. Find the cause in its tasks. Then request “disabled”, and after that “started”.",
    "ha-needs-replica":
      "HA could not start {guest} elsewhere, because no other node has a replica of its disks. Replicate it, or move its disks to a shared storage.",
    "ha-cannot-manage": "HA can't manage {guest} as it is now. The details have the reason.",
    "ha-cannot-move": "HA can't move {guest} to {node}. A rule forbids it, or something ties it to its node.",
    "ha-group-in-use":
      "The HA group {group} still has members: {resources}. Remove them from the group first.",
    "node-in-maintenance": "Node {node} is in maintenance. End the maintenance, or choose another node.",
    "replication-exists": "A job already replicates {guest} to {node}.",
    "nothing-to-replicate":
      "VM {vmid} has no disk to replicate. Its disks are on shared storages, are excluded from replication, or belong to another VM.",
    "replication-unsupported":
      "Storage {storage} can't keep replicas, because it has no snapshots. Move the VM's disks to another storage.",
    "guest-has-replication": "{guest} has the replication job {job}. Remove the job first.",
    "last-copy":
      "The replica of job {job} may be all that is left of VM {vmid}, so it was not removed. Recover the VM first.",
    "backup-failed": "The backup of VM {vmids} has failed. The task's log has the reason.",
    "not-off-site":
      "Storage {storage} lies on the cluster's own nodes. Choose a new name, and enter a server.",
    "backup-damaged": "The backup is damaged or incomplete. Choose another backup.",
    "ha-no-other-node": "No other node may run {guest}, so HA only restarts it on {node}.",
    "ha-replica-pending": "HA can't start {guest} on another node until a replica is complete.",
    "snapshot-job-leaves-out": "The snapshot job leaves out {guest}. The list of problems says why.",
    "sync-pending":
      "VM {vmid} is not in sync yet; its Replication tab says why. Until then, it is protected asynchronously.",
    "sync-ended": "A failover of VM {vmid} now loses the writes since the last replication.",
    "sync-without-trim": "In sync, the trims of VM {vmid} free no space. Choose a time for Trim in its job.",
    "ha-needs-third-vote":
      "HA does not survive a failure of either node, because the other node then has no quorum. Add a third node or a QDevice.",
    "metric-server-untested":
      "UDP has no answers, so the test shows only that {host} did not refuse the packets. Check on the server that the figures arrive.",
    "metric-server-refused":
      "The metric server {server} was not saved: {reason}. Correct the settings, or save it as disabled.",
    "ha-immovable": "{guest} can't migrate while it runs, so a maintenance leaves it on its node. {reason}",
    "ha-stays-on-node": "{guest} stays on {node}. {reason}",
    "ha-node-unfit": "HA can't start {guest} on {node}. {reason}",
    "ha-node-uncertain": "Check that the other nodes have what {guest} needs for {subject}.",
    "ha-no-watchdog": "HA can't use {node}, because its watchdog does not work.",
    "storage-has-guests": "Guests have disks or CDs on {storage}, and can't use them without this storage.",
    "ha-stays-off": "If {node} fails, {guest} can't start on another node. {reason}",
    "ha-no-room": "If {node} fails, {guest} may not fit on another node. {reason}",
    "ha-leaves-behind": "If {node} fails, {guest} starts without a part of its configuration. {reason}",
    "ha-starts-when-armed": "HA is disarmed, so {guest} starts only when HA is armed.",
    "node-not-shut-down": "Node {node} is offline. If it still runs, shut it down yourself.",
    "third-vote-removed":
      "Two nodes without a third vote remain. If one of them fails, nothing can be changed.",
    "image-not-refreshed": "The node could not get a newer version of {image}, and used the one that it has.",
    "change-pending": "The change of {keys} takes effect at the next start.",
    "address-unknown":
      "VM {vmid} has shown no address. Look at its console, and check that its bridge reaches a DHCP server.",
    "disk-not-backed-up": "The disk {drive} ({file}) is not on a storage, so the backup lacks it.",
    "old-connection": "This needs a new connection. Try again.",
    "firewall-cuts-access":
      "After this change, your address {address} could no longer reach port {port} of {node}.",
    "firewall-on-trial":
      "A change of the firewall by {user} waits for its confirmation. Try again in a minute.",
    "firewall-trial-over": "No change waits for a confirmation. It may have been undone.",
    "port-forwarded": "{port} is forwarded to guest {vmid}. Remove that forward, or choose another port.",
    "port-of-nodes": "The nodes need {port} themselves. Choose another port.",
    "address-in-use": "Another machine has the address {address}. Choose a free one.",
    "firewall-name-missing": "There is no alias or IP set {name}. Enter an address, or add it first.",
    "firewall-not-empty": "{name} still has entries. Remove them first.",
    "firewall-name-in-use": "{name} is used in {file}. Change that first.",
    "firewall-stays-off":
      "The firewall stays off, because the error in line {line} of {file} could lock you out.",
    "firewall-too-many-rules":
      "With its security groups, the guest would have {count} enabled rules, and may have {limit}. Put addresses into an IP set, or remove rules.",
    "firewall-file-strict":
      "{file} has an error in line {line}. Mend it: on a node without last good rules, it may block traffic.",
    "forward-blocked": "The firewall blocks the forward of {port} to {guest}. {reason}",
    "firewall-file-broken":
      "{file} has an error in line {line}. Until you mend it, the last good rules stay in force.",
    "ha-no-majority":
      "If {node} fails, HA can't start VMs, because the other nodes have no majority. {reason}",
  },
  /** What stands before the id in `{guest}`. */
  guestTypes: { qemu: "VM", lxc: "container" },
  /** Stands for the server's reason if that has no code. It is empty where the reason itself is readable. */
  refusedValue: "",
  /** The names of the parameters that a dialog may lack a field for, without their numbers. */
  parameters: {
    balloon: "Minimum memory",
    bridge: "Network",
    comment: "Comment",
    cores: "Cores",
    disk: "Disk",
    env: "Variables",
    hostname: "Host name",
    id: "ID",
    ide: "Drive",
    image: "Image",
    ipconfig: "IP address",
    memory: "Memory",
    mp: "Mount point",
    name: "Name",
    nameserver: "DNS server",
    net: "Network card",
    newid: "ID",
    node: "Node",
    ostemplate: "Template",
    password: "Password",
    "confirmation-password": "Your password",
    pool: "Pool",
    "prune-backups": "Retention",
    rootfs: "Root volume",
    sata: "Drive",
    schedule: "Schedule",
    scsi: "Disk",
    searchdomain: "DNS domain",
    size: "Size",
    sshkeys: "SSH keys",
    "ssh-public-keys": "SSH keys",
    storage: "Storage",
    tags: "Tags",
    target: "Target",
    tokenid: "Name",
    userid: "User",
    username: "User name",
    value: "Code",
    virtio: "Disk",
    vmid: "ID",
  },
  /** Maps the value `why` to the sentence that replaces the server's `reason`. */
  reasons: {
    "cluster-rule": "Change or remove rule {pos} for all nodes.",
    "host-rule": "Change or remove rule {pos} of node {node}.",
    "guest-rule": "Change or remove rule {pos} of the guest.",
    "cluster-policy": "“Routed without a rule” blocks it. Add a routed rule that accepts the port.",
    "guest-policy": "No rule of the guest accepts its port. Add one.",
    alone: "No other node is online and runs HA.",
    rules: "Its HA rules allow no other node.",
    apart: "A rule keeps it apart from the guests there.",
    memory: "No other node has enough memory left.",
    replica: "No other node has all its disks until they are replicated.",
    "too-old": "Its replica would lose more than HA allows.",
    "not-replicated": "Replication leaves out {subject}.",
    storage: "Storage {subject} is not available on the target.",
    "foreign-volume": "{subject} belongs to another guest.",
    unused: "The detached disk {subject} is not replicated.",
    pending: "The pending disk {subject} is not replicated.",
    snapshot: "The replica lacks the snapshot {subject}.",
    cd: "The target lacks the CD in {subject}.",
    snippet: "The target lacks the file of {subject}.",
    bridge: "The target lacks the bridge of {subject}.",
    device: "{subject} is a device of its node.",
    "device-path": "The target lacks the device of {subject}.",
    mapping: "The target can't use the mapping of {subject}.",
    path: "{subject} is a path on its node.",
    accelerator: "The target has no KVM.",
    processor: "The target's processor does not suit its CPU type.",
  },
};
