/** The texts of GET /kvorum/storage-kinds in German. A text that is missing here is shown in English. */
export const deStorageKinds: Readonly<Record<string, string>> = {
  Directory: "Verzeichnis",
  "restic (incremental backups)": "restic (inkrementelle Sicherungen)",
  "Proxmox Backup Server": "Proxmox Backup Server",
  "User or API token": "Benutzer oder API-Token",
  "A user of the backup server, such as backup@pbs, or the name of an API token.":
    "Ein Benutzer des Sicherungsservers, etwa backup@pbs, oder der Name eines API-Tokens.",
  "Password or secret": "Passwort oder Geheimnis",
  "The user's password, or the token's secret.": "Das Passwort des Benutzers oder das Geheimnis des Tokens.",
  Fingerprint: "Fingerabdruck",
  "The SHA-256 fingerprint from the server's dashboard. It is not needed if the nodes trust the server's certificate.":
    "Der SHA-256-Fingerabdruck aus dem Dashboard des Servers. Er ist nicht nötig, wenn die Knoten dem Zertifikat des Servers vertrauen.",
  "The datastore's name on the backup server.": "Der Name des Datastores auf dem Sicherungsserver.",
  "An existing namespace in the datastore. Give each cluster its own.":
    "Ein vorhandener Namespace im Datastore. Jeder Cluster braucht seinen eigenen.",
  Encryption: "Verschlüsselung",
  "The nodes encrypt new backups with this key. Keep a copy outside the cluster, because nobody can restore them without it.":
    "Die Knoten verschlüsseln neue Sicherungen mit diesem Schlüssel. Bewahren Sie eine Kopie außerhalb des Clusters auf, denn ohne ihn lässt sich keine wiederherstellen.",
  "The port of the backup server.": "Der Port des Sicherungsservers.",
  "The absolute path on the node.": "Der absolute Pfad auf dem Knoten.",
  Shared: "Gemeinsam",
  "All nodes see the same files at this path, for example on a mounted network drive.":
    "Alle Knoten sehen unter diesem Pfad dieselben Dateien, etwa auf einem eingehängten Netzlaufwerk.",
  Retention: "Aufbewahrung",
  "Which backups to keep. Without rules, all are kept.":
    "Welche Sicherungen erhalten bleiben. Ohne Regeln bleiben alle erhalten.",
  "Trims for new disks": "Trim für neue Festplatten",
  "Give a VM's new disk the option discard=on, unless its request says otherwise.":
    "Neue Festplatten von VMs erhalten die Option discard=on, wenn nichts anderes angegeben wird.",
  "Default format": "Standardformat",
  "The format that a new disk gets if its request names none.":
    "Das Format einer neuen Festplatte, wenn keines angegeben wird.",
  Preallocation: "Vorabbelegung",
  "How to reserve space for new disk files. The default is off.":
    "Wie Platz für neue Festplattendateien reserviert wird. Standard ist off.",
  "Create the directory": "Verzeichnis anlegen",
  "Create the storage's directory if it is missing.": "Fehlt das Verzeichnis des Storage, wird es angelegt.",
  "Create the folders": "Ordner anlegen",
  "Create a folder for each type of content.": "Für jede Art von Inhalt wird ein Ordner angelegt.",
  "Required mount": "Nur wenn eingehängt",
  "The mount that the storage needs: yes for its own path, another path, or no. By default, each node needs the mount on which it has seen the storage.":
    "Der Einhängepunkt, den der Storage braucht: yes für seinen eigenen Pfad, ein anderer Pfad oder no. Ohne Angabe braucht jeder Knoten den Einhängepunkt, auf dem er den Storage gesehen hat.",
  Folders: "Ordner",
  "Other folders for the types of content.": "Abweichende Ordner für die Arten von Inhalt.",
  "No copy-on-write": "Ohne Copy-on-Write",
  "Write new raw disks in place. They then have no checksums and no compression.":
    "Neue raw-Festplatten werden direkt überschrieben. Sie haben dann weder Prüfsummen noch Kompression.",
  "A host name or an IP address.": "Hostname oder IP-Adresse.",
  "Mount options": "Mount-Optionen",
  "Further mount options, separated by commas.": "Weitere Mount-Optionen, durch Kommas getrennt.",
  "Mount point": "Einhängepunkt",
  "Where the nodes mount the storage. The default is /mnt/pve/ID.":
    "Wo die Knoten den Storage einhängen. Standard ist /mnt/pve/ID.",
  "The exported directory on the server.": "Das exportierte Verzeichnis auf dem Server.",
  "User name": "Benutzername",
  "Leave it out if the share allows guests.": "Leer lassen, wenn die Freigabe Gastzugriff erlaubt.",
  Password: "Passwort",
  "The user's password at the server.": "Das Passwort des Benutzers am Server.",
  "VMware ESXi (import)": "VMware ESXi (Import)",
  "A user of the ESXi host who may read its VMs and their files.":
    "Ein Benutzer des ESXi-Hosts, der die VMs und ihre Dateien lesen darf.",
  "The SHA-256 fingerprint of the host's certificate, if it is self-signed.":
    "Der SHA-256-Fingerabdruck des Host-Zertifikats, falls es selbst signiert ist.",
  "Accept any certificate": "Jedes Zertifikat annehmen",
  "Without a fingerprint, check nothing. Others can then intercept the password.":
    "Ohne Fingerabdruck wird nichts geprüft. Andere können das Passwort dann abfangen.",
  "The port for HTTPS.": "Der Port für HTTPS.",
  Share: "Freigabe",
  "The name of the share on the server.": "Der Name der Freigabe auf dem Server.",
  Domain: "Domäne",
  "The user's domain or workgroup.": "Die Domäne oder Arbeitsgruppe des Benutzers.",
  "SMB version": "SMB-Version",
  "The version of the protocol. By default, the server and the node agree on one.":
    "Die Version des Protokolls. Ohne Angabe handeln Server und Knoten sie aus.",
  Subdirectory: "Unterverzeichnis",
  "Use only this directory of the share.": "Nur dieses Verzeichnis der Freigabe verwenden.",
  "Pool or dataset": "Pool oder Dataset",
  "The pool or dataset for the disks.": "Der Pool oder das Dataset für die Festplatten.",
  "Thin provisioning": "Thin Provisioning",
  "A disk takes only the space that its VM has written.":
    "Eine Festplatte belegt nur den Platz, den ihre VM beschrieben hat.",
  "Block size": "Blockgröße",
  "The block size of new disks: a power of two from 512 to 1M.":
    "Die Blockgröße neuer Festplatten: eine Zweierpotenz von 512 bis 1M.",
  "Where the pool is mounted, if not at /POOL. Only zfs-fuse needs this.":
    "Wo der Pool eingehängt ist, falls nicht unter /POOL. Nur für zfs-fuse nötig.",
  "A directory, sftp:USER@HOST:/PATH, sftp://USER@HOST:PORT//PATH, rest:https://HOST/NAME or s3:HOST/BUCKET. It is created if it does not exist.":
    "Ein Verzeichnis, sftp:BENUTZER@HOST:/PFAD, sftp://BENUTZER@HOST:PORT//PFAD, rest:https://HOST/NAME oder s3:HOST/BUCKET. Es wird bei Bedarf angelegt.",
  "User name or access key": "Benutzername oder Access Key",
  "The user at a REST server, or the access key for S3.":
    "Der Benutzer am REST-Server oder der Access Key für S3.",
  "Password or secret key": "Passwort oder Secret Key",
  "The password at a REST server, or the secret key for S3.":
    "Das Passwort am REST-Server oder der Secret Key für S3.",
  "Password in the folder": "Passwort im Ordner",
  "Keep a random password in the repository's folder, for root only. Its disk alone then restores the guests, also for a thief.":
    "Ein zufälliges Passwort liegt im Ordner des Repositorys, nur für root lesbar. Zum Wiederherstellen genügt dann dessen Festplatte, auch einem Dieb.",
  "Append-only server": "Append-only-Server",
  "The server refuses to delete anything. So the cluster never prunes there.":
    "Der Server lässt kein Löschen zu. Der Cluster räumt dort deshalb nie auf.",
  "Encryption password": "Passwort für die Verschlüsselung",
  "Keep a copy outside of this cluster. Without the password, nobody can restore the backups.":
    "Bewahren Sie eine Kopie außerhalb des Clusters auf. Ohne das Passwort lässt sich keine Sicherung wiederherstellen.",
  "Volume group": "Volume Group",
  "The LVM volume group.": "Die Volume Group von LVM.",
  "Thin pool": "Thin Pool",
  "The thin pool in the volume group.": "Der Thin Pool in der Volume Group.",
  "Base LUN": "Zugrunde liegende LUN",
  "For a group on an iSCSI storage: the LUN that holds it, as STORAGE:VOLUME.":
    "Bei einer Volume Group auf einem iSCSI-Storage: ihre LUN, als STORAGE:VOLUME.",
  "All nodes see the group, as on a LUN of a SAN.":
    "Alle Knoten sehen die Volume Group, etwa auf einer LUN im SAN.",
  "Erase removed disks": "Entfernte Festplatten überschreiben",
  "Overwrite a disk with zeroes before it is removed.":
    "Eine Festplatte wird vor dem Entfernen mit Nullen überschrieben.",
  "Only tagged volumes": "Nur Volumes mit Tag",
  "List only the volumes with the tag pve-vm-VMID.": "Nur die Volumes mit dem Tag pve-vm-VMID auflisten.",
  "The host name or IP address of the iSCSI server, with an optional port.":
    "Hostname oder IP-Adresse des iSCSI-Servers, wahlweise mit Port.",
  "The name of the iSCSI target.": "Der Name des iSCSI-Targets.",
  Monitors: "Monitore",
  "The addresses of Ceph's monitors, separated by spaces.":
    "Die Adressen der Ceph-Monitore, durch Leerzeichen getrennt.",
  "File system": "Dateisystem",
  "The name of the file system. Leave it out for Ceph's default one.":
    "Der Name des Dateisystems. Ohne Angabe gilt das Standard-Dateisystem von Ceph.",
  "Use only this directory of the file system.": "Nur dieses Verzeichnis des Dateisystems verwenden.",
  "Use ceph-fuse": "ceph-fuse verwenden",
  "Mount with ceph-fuse instead of the kernel's client.":
    "Mit ceph-fuse statt mit dem Client des Kernels einhängen.",
  "The Ceph pool.": "Der Pool in Ceph.",
  "The user without 'client.'.": "Der Benutzer ohne „client.“.",
  "The user's keyring, as 'ceph auth get' prints it. A command takes the file's name.":
    "Der Keyring des Benutzers, wie „ceph auth get“ ihn ausgibt.",
  "A namespace that exists in the pool.": "Ein Namespace, den es im Pool bereits gibt.",
  "Data pool": "Datenpool",
  "The pool for new disks' data, such as an erasure-coded one.":
    "Der Pool für die Daten neuer Festplatten, etwa einer mit Erasure Coding.",
};
