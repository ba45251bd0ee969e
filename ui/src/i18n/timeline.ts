/** The words of a guest's timeline and of the file dialog. They load with their views. */

import { useLanguage } from "./text";

const en = {
  ofRemoved: (vmid: number) => `Timeline of the deleted guest ${vmid}`,
  none: "There is no earlier state yet.",
  searching: "Looking for backups…",
  time: "Time",
  state: "State",
  place: "Place",
  size: "Size",
  kinds: {
    snapshot: "Snapshot",
    "restore-point": "Restore point",
    "last-state": "Last state",
    disks: "Disks",
    backup: "Backup",
  },
  atMost: "At most. It may share data with other states.",
  current: "The guest continues from here",
  after: (name: string) => `Branches off ${name}`,
  incomplete: "Incomplete",
  unseen: (places: string) => `No answer from ${places}. Any states there are missing from this list.`,
  tooOld: (place: string) => `Open the backups of ${place}. That node needs an update to show them here.`,
  actions: { "go-back": "Go back", clone: "Open as a clone", files: "Browse files", delete: "Delete" },
  deleteOn: (place: string) => `Delete from ${place}`,
  files: {
    title: (time: string) => `Files as of ${time}`,
    path: "Path",
    top: "All files",
    opening: "Opening…",
    empty: "This folder is empty.",
    link: "Link",
    get: { f: "Download", d: "Download ZIP" },
    missing: (node: string) => `To read a VM's files, ${node} needs Debian's package libguestfs.`,
    install: "Install libguestfs",
    rootOnly: "Only root@pam can install packages.",
    installing: "Installing libguestfs. The files then open by themselves.",
  },
};

const de: typeof en = {
  ofRemoved: (vmid) => `Zeitleiste des gelöschten Gasts ${vmid}`,
  none: "Es gibt noch keinen früheren Stand.",
  searching: "Sicherungen werden gesucht…",
  time: "Zeitpunkt",
  state: "Stand",
  place: "Ort",
  size: "Größe",
  kinds: {
    snapshot: "Snapshot",
    "restore-point": "Wiederherstellungspunkt",
    "last-state": "Letzter Stand",
    disks: "Disks",
    backup: "Sicherung",
  },
  atMost: "Höchstens. Der Stand kann sich Daten mit anderen teilen.",
  current: "Darauf baut der Gast jetzt auf",
  after: (name) => `Zweigt von ${name} ab`,
  incomplete: "Unvollständig",
  unseen: (places) => `Keine Antwort von ${places}. Was dort liegt, fehlt in dieser Liste.`,
  tooOld: (place) =>
    `Sicherungen von ${place} öffnen. Hier erscheinen sie erst nach einem Update des Knotens.`,
  actions: {
    "go-back": "Zurücksetzen",
    clone: "Als Klon öffnen",
    files: "Dateien ansehen",
    delete: "Löschen",
  },
  deleteOn: (place) => `Von ${place} löschen`,
  files: {
    title: (time) => `Dateien, Stand ${time}`,
    path: "Pfad",
    top: "Alle Dateien",
    opening: "Wird geöffnet…",
    empty: "Dieser Ordner ist leer.",
    link: "Link",
    get: { f: "Herunterladen", d: "Als ZIP laden" },
    missing: (node) => `Um Dateien einer VM zu lesen, braucht ${node} das Debian-Paket libguestfs.`,
    install: "libguestfs installieren",
    rootOnly: "Nur root@pam kann Pakete installieren.",
    installing: "libguestfs wird installiert. Danach öffnen sich die Dateien von selbst.",
  },
};

export const useTimelineText = () => ({ en, de })[useLanguage().language];
