/** The texts of the views that only containers have. They load with these views, not with the login page. */

import type { Shape } from "./en";
import { useLanguage, type Language } from "./text";

const en = {
  kinds: {
    rootfs: "Root volume",
    mp: "Mount point",
    bind: "Directory of the node",
    dev: "Device",
    unused: "Unused volume",
  },
  noOutput: "The container has printed nothing on this node since the node's boot.",
  swap: (size: string) => `${size} swap`,
  allCores: "all cores of the node",
  cores: (count: number) => (count === 1 ? "1 core" : `${count} cores`),
  system: "System",
  privileged: "privileged: its root is the node's root",
  unprivileged: "unprivileged",
  noCards: "The container has no network card.",
  noBridge: "not connected",
  rootOnly: "Only root@pam may do this.",
  fields: {
    swap: "Swap (MiB)",
    cores: "Cores",
    coresHint: "Empty: all cores of the node.",
    path: "Path in the container",
    source: "Directory on the node",
    readOnly: "Read-only",
    backup: "Include in backups",
    shared: "Shared: every node has this directory, with the same files",
    sharedHint:
      "Without this, the container stays on its node. The directory is in no backup, snapshot or replica.",
    sameOwners: "Keep the owners of the files",
    sameOwnersHint:
      "User 1000 in the container is user 1000 in this directory, and root is root. Without this, the files belong to “nobody” in an unprivileged container.",
    device: "Device of the node",
    otherDevice: "another device…",
    devicePath: "Path of the device",
    uses: { "/dev/dri/": "graphics", "/dev/net/tun": "VPN" },
    forAll: "Every user in the container may use it",
    cardName: "Name in the container",
    ip: "IPv4 address",
    ipHint: "dhcp, or such as 192.0.2.7/24",
    gw: "IPv4 gateway",
    ip6: "IPv6 address",
    ip6Hint: "auto, dhcp, or such as 2001:db8::7/64",
    gw6: "IPv6 gateway",
  },
  create: {
    template: "Template",
    toDownload: (name: string, size: string) => `${name} (download, ${size})`,
    downloads: (storage: string) => `The template is downloaded to ${storage} first. Keep this dialog open.`,
    noTemplate: "This node has no template. Upload one to a storage that allows container templates.",
    password: "Password of root",
    passwordHint: "For the login in the console.",
    keys: "SSH keys of root",
    keysHint: "The downloaded templates have no SSH server. Install one in the console.",
    gib: "Disk (GiB)",
    id: "ID",
    nesting: "Allow Docker and a recent systemd (nesting)",
    unprivileged: "Unprivileged",
    unprivilegedHint:
      "The container's root has no rights on the node. Keep this unless a program needs more.",
  },
  catalogue: {
    title: (storage: string) => `Download a template to ${storage}`,
    text: "The node keeps the file only if it matches the signed index of the image server.",
  },
  pull: {
    title: (storage: string) => `Pull an OCI image to ${storage}`,
    image: "Image",
    imageHint: "Such as nginx, nginx:alpine or ghcr.io/OWNER/NAME.",
    tag: "Tag",
    findTags: "List the tags",
    replace: "Replace an earlier pull of this tag",
    submit: "Pull",
  },
  image: {
    update: "Update image",
    updateText:
      "The container gets a new root volume, and restarts if it is running. It keeps its mount points, the data folders that the image declares, and your own settings. All other files stay behind on the old root volume, to which you can go back.",
    hint: "Pull the newer image on a storage's page first.",
    prune: "Destroy the root volume that the last update has kept",
    previous: "Previous image",
    revert: "Go back",
    revertTitle: "Go back to the previous image",
    revertText:
      "The container gets its previous root volume, and restarts if it is running. The mount points keep their present data, and the present root volume is kept.",
  },
};

export type ContainerText = Shape<typeof en>;

const de: ContainerText = {
  kinds: {
    rootfs: "Root-Volume",
    mp: "Einhängepunkt",
    bind: "Verzeichnis des Knotens",
    dev: "Gerät",
    unused: "Ungenutztes Volume",
  },
  noOutput: "Der Container hat auf diesem Knoten seit dessen Start nichts ausgegeben.",
  swap: (size) => `${size} Swap`,
  allCores: "alle Kerne des Knotens",
  cores: (count) => (count === 1 ? "1 Kern" : `${count} Kerne`),
  system: "System",
  privileged: "privilegiert: sein Root ist der Root des Knotens",
  unprivileged: "unprivilegiert",
  noCards: "Der Container hat keine Netzwerkkarte.",
  noBridge: "nicht verbunden",
  rootOnly: "Das darf nur root@pam.",
  fields: {
    swap: "Swap (MiB)",
    cores: "Kerne",
    coresHint: "Leer: alle Kerne des Knotens.",
    path: "Pfad im Container",
    source: "Verzeichnis auf dem Knoten",
    readOnly: "Nur lesen",
    backup: "In Sicherungen aufnehmen",
    shared: "Gemeinsam: Jeder Knoten hat dieses Verzeichnis mit denselben Dateien",
    sharedHint:
      "Sonst bleibt der Container auf seinem Knoten. Das Verzeichnis ist in keiner Sicherung, keinem Snapshot und keinem Replikat.",
    sameOwners: "Eigentümer der Dateien beibehalten",
    sameOwnersHint:
      "Benutzer 1000 im Container ist in diesem Verzeichnis Benutzer 1000, und Root ist Root. Sonst gehören die Dateien in einem unprivilegierten Container „nobody“.",
    device: "Gerät des Knotens",
    otherDevice: "anderes Gerät…",
    devicePath: "Pfad des Geräts",
    uses: { "/dev/dri/": "Grafik", "/dev/net/tun": "VPN" },
    forAll: "Alle Benutzer im Container dürfen es verwenden",
    cardName: "Name im Container",
    ip: "IPv4-Adresse",
    ipHint: "dhcp oder etwa 192.0.2.7/24",
    gw: "IPv4-Gateway",
    ip6: "IPv6-Adresse",
    ip6Hint: "auto, dhcp oder etwa 2001:db8::7/64",
    gw6: "IPv6-Gateway",
  },
  create: {
    template: "Vorlage",
    toDownload: (name, size) => `${name} (Download, ${size})`,
    downloads: (storage) => `Die Vorlage wird zuerst nach ${storage} geladen. Lassen Sie den Dialog offen.`,
    noTemplate:
      "Dieser Knoten hat keine Vorlage. Laden Sie eine in einen Storage für Container-Vorlagen hoch.",
    password: "Passwort von root",
    passwordHint: "Für die Anmeldung an der Konsole.",
    keys: "SSH-Schlüssel von root",
    keysHint:
      "Die heruntergeladenen Vorlagen haben keinen SSH-Server. Installieren Sie ihn über die Konsole.",
    gib: "Festplatte (GiB)",
    id: "ID",
    nesting: "Docker und aktuelles systemd erlauben (Nesting)",
    unprivileged: "Unprivilegiert",
    unprivilegedHint:
      "Root im Container hat auf dem Knoten keine Rechte. Ändern Sie das nur, wenn ein Programm mehr braucht.",
  },
  catalogue: {
    title: (storage) => `Vorlage nach ${storage} herunterladen`,
    text: "Der Knoten behält die Datei nur, wenn sie zum signierten Index des Image-Servers passt.",
  },
  pull: {
    title: (storage) => `OCI-Image nach ${storage} laden`,
    image: "Image",
    imageHint: "Etwa nginx, nginx:alpine oder ghcr.io/BESITZER/NAME.",
    tag: "Tag",
    findTags: "Tags auflisten",
    replace: "Früher geladenes Image mit diesem Tag ersetzen",
    submit: "Laden",
  },
  image: {
    update: "Image aktualisieren",
    updateText:
      "Der Container bekommt ein neues Root-Volume und startet neu, falls er läuft. Einhängepunkte, die im Image angegebenen Datenverzeichnisse und Ihre eigenen Einstellungen bleiben erhalten. Alle anderen Dateien bleiben auf dem alten Root-Volume, zu dem Sie zurückwechseln können.",
    hint: "Laden Sie das neuere Image zuerst auf der Seite eines Storage.",
    prune: "Das beim letzten Update aufbewahrte Root-Volume löschen",
    previous: "Vorheriges Image",
    revert: "Zurückwechseln",
    revertTitle: "Zum vorherigen Image zurückwechseln",
    revertText:
      "Der Container bekommt sein vorheriges Root-Volume und startet neu, falls er läuft. Die Einhängepunkte behalten ihre aktuellen Daten, und das jetzige Root-Volume wird aufbewahrt.",
  },
};

const TEXTS: Record<Language, ContainerText> = { en, de };

export const useContainerText = (): ContainerText => TEXTS[useLanguage().language];
