/** The words of the dialog that goes back to an earlier state. They load with it. */

import type { Effect } from "../api/timeline";
import { useLanguage } from "./text";

/** The sentences of the server's plan, by their codes. Each gets the names that it is about. */
type Sentences = Record<Effect["code"], (names: string) => string>;

/** Earlier replicas lie inside the disks too, so a list of lost snapshots may name some. */
const hasReplica = (names: string) => /\breplica-[0-9a-f]{16}\b/.test(names);

const lost = "All later changes are lost";
const enSentences: Sentences = {
  "kept-as-snapshot": () => "Its present state is kept for a day as a snapshot, so you can undo this.",
  "kept-for-others": () => "Its present state is kept for a day, but you lack the right to undo this.",
  "kept-as-replica": () => "Its present disks are kept for a day as a replica, so you can undo this.",
  "kept-on-node": (node) => `Its present disks stay on ${node} as a kept replica, until you delete them.`,
  "kept-as-unused": (keys) =>
    `Its present state can't be kept as a snapshot, so the volumes of ${keys} stay as unused disks until you delete them.`,
  "kept-briefly": (names) =>
    `Storage ${names} will probably be nearly full. The present state is then kept for only a few minutes.`,
  "same-settings": () => "Its settings stay as they are.",
  moves: (node) => `It will be on ${node}.`,
  "in-sync": () => "The replica is in sync, so it has every write that the guest has flushed.",
  outdated: () => "The replica is from before a failover, a restore or a change of disks.",
  created: (node) => `It is created again on ${node}.`,
  "former-storages": () => "Its disks go to the storages that they had then.",
  "read-from": (place) => `It is restored from ${place}.`,
  "failed-test": (places) => `This backup has failed its test on ${places}, so it may not work.`,
  "left-out": (keys) => `Backups leave out ${keys}: that data stays, but you may have to attach it again.`,
  detached: (keys) => `The disk that is ${keys} now stays as an unused disk.`,
  unchanged: (keys) => `The data of ${keys} stays as it is now.`,
  gone: (keys) =>
    `The replica's ${keys} does not come back, because the guest no longer has that disk attached. A clone of the replica has it.`,
  "other-key": (keys) => `The disk that is ${keys} now goes back too, although it had another key then.`,
  "no-undo": (keys) =>
    `An undo can't take back later writes to ${keys}, whose format or storage has no snapshots.`,
  missing: (keys) => `Its kept states will lack ${keys}, whose volume is missing.`,
  "little-space": (names) =>
    `Storage ${names} may lack the space. If the differences don't fit, nothing is overwritten.`,
  pending: (keys) => `Its pending changes to ${keys} are dropped.`,
  "shut-down": () => "It is shut down first.",
  stopped: () => "It is stopped at once.",
  resumes: () => "It goes on running from the snapshot's memory.",
  "not-wanted": () => `${lost}.`,
  "no-space": (where) => `${lost}, because there is no space to keep them on ${where}.`,
  "no-snapshots": (keys) => `${lost}, because the format or the storage of ${keys} has no snapshots.`,
  "no-snapshots-now": () => `${lost}, because a template or a hibernated guest can't get a snapshot.`,
  "only-newest": (storage) => `${lost}, because storage ${storage} can only go back to its newest snapshot.`,
  "too-many": () => `${lost}, because the guest has too many snapshots for one more.`,
  damaged: () => `${lost}, because a disk is damaged or missing.`,
  snapshots: (names) => `It loses these ${hasReplica(names) ? "earlier states" : "snapshots"}: ${names}.`,
  "some-snapshots": () => "It loses the snapshots that the replica lacks.",
  overwritten: (keys) =>
    `The detached or read-only disk ${keys} goes back too, and its later changes are lost.`,
  unsaved: () => "What it has not yet written to its disks is lost, because its memory can't be saved.",
  lacks: (keys) => `It goes on without ${keys}, which the replica lacks.`,
  firewall: () => "The backup's firewall rules replace the present ones for good.",
};

const en = {
  title: (name: string) => `Take ${name} back?`,
  to: (time: string) => `It goes back to its state of ${time}.`,
  submit: "Go back",
  startOn: (node: string) => `Start on ${node}`,
  clone: "Open as a clone",
  replica: "Replica",
  keep: "Keep the present state for a day",
  start: "Start it afterwards",
  isOff: (nodes: string, count: number) => `${nodes} ${count === 1 ? "is" : "are"} switched off`,
  isOffText: "A node that is only cut off may still run the guest. The guest would then run twice.",
  sentences: enSentences,
};

const verloren = "Alle späteren Änderungen gehen verloren";
const de: typeof en = {
  title: (name) => `${name} zurücksetzen?`,
  to: (time) => `Der Gast bekommt den Stand vom ${time}.`,
  submit: "Zurücksetzen",
  startOn: (node) => `Auf ${node} starten`,
  clone: "Als Klon öffnen",
  replica: "Replikat",
  keep: "Jetzigen Stand einen Tag aufbewahren",
  start: "Danach starten",
  isOff: (nodes, count) => `${nodes} ${count === 1 ? "ist" : "sind"} ausgeschaltet`,
  isOffText:
    "Auf einem Knoten, der nur vom Netz getrennt ist, kann der Gast noch laufen. Er liefe dann doppelt.",
  sentences: {
    "kept-as-snapshot": () =>
      "Der jetzige Stand bleibt einen Tag als Snapshot erhalten. Sie können den Schritt also rückgängig machen.",
    "kept-for-others": () =>
      "Der jetzige Stand bleibt einen Tag erhalten. Ihnen fehlt aber das Recht, den Schritt rückgängig zu machen.",
    "kept-as-replica": () =>
      "Die jetzigen Disks bleiben einen Tag als Replikat erhalten. Sie können den Schritt also rückgängig machen.",
    "kept-on-node": (node) =>
      `Die jetzigen Disks bleiben als aufbewahrtes Replikat auf ${node}, bis Sie sie löschen.`,
    "kept-as-unused": (keys) =>
      `Der jetzige Stand lässt sich nicht als Snapshot aufbewahren. Die Volumes von ${keys} bleiben deshalb als unbenutzte Disks, bis Sie sie löschen.`,
    "kept-briefly": (names) =>
      `Storage ${names} wird voraussichtlich fast voll. Der jetzige Stand bleibt dann nur wenige Minuten erhalten.`,
    "same-settings": () => "Die Einstellungen bleiben, wie sie sind.",
    moves: (node) => `Der Gast liegt danach auf ${node}.`,
    "in-sync": () => "Das Replikat ist synchron. Es enthält jeden bestätigten Schreibzugriff.",
    outdated: () =>
      "Das Replikat stammt von vor einem Failover, einer Wiederherstellung oder einem Tausch der Disks.",
    created: (node) => `Der Gast wird auf ${node} neu angelegt.`,
    "former-storages": () => "Die Disks kommen auf die Storages, auf denen sie damals lagen.",
    "read-from": (place) => `Die Sicherung wird von ${place} gelesen.`,
    "failed-test": (places) =>
      `Diese Sicherung hat ihren Test auf ${places} nicht bestanden und funktioniert vielleicht nicht.`,
    "left-out": (keys) =>
      `Sicherungen lassen ${keys} aus. Diese Daten bleiben, müssen aber vielleicht neu angeschlossen werden.`,
    detached: (keys) => `Die jetzige Disk ${keys} bleibt als unbenutzte Disk erhalten.`,
    unchanged: (keys) => `Die Daten von ${keys} bleiben, wie sie jetzt sind.`,
    gone: (keys) =>
      `${keys} aus dem Replikat kommt nicht zurück, weil diese Disk nicht mehr angeschlossen ist. Ein Klon des Replikats enthält sie.`,
    "other-key": (keys) =>
      `Auch die jetzige Disk ${keys} wird zurückgesetzt. Sie war damals anders angeschlossen.`,
    "no-undo": (keys) =>
      `Spätere Änderungen an ${keys} lassen sich nicht rückgängig machen, weil Format oder Storage keine Snapshots kennen.`,
    missing: (keys) => `In den aufbewahrten Ständen fehlt ${keys}, weil das Volume nicht mehr existiert.`,
    "little-space": (names) =>
      `Auf Storage ${names} reicht der Platz vielleicht nicht. Passen die Unterschiede nicht, wird nichts überschrieben.`,
    pending: (keys) => `Die ausstehenden Änderungen an ${keys} werden verworfen.`,
    "shut-down": () => "Der Gast wird vorher heruntergefahren.",
    stopped: () => "Der Gast wird sofort gestoppt.",
    resumes: () => "Der Gast läuft mit dem Arbeitsspeicher des Snapshots weiter.",
    "not-wanted": () => `${verloren}.`,
    "no-space": (where) => `${verloren}, weil auf ${where} der Platz für sie fehlt.`,
    "no-snapshots": (keys) => `${verloren}, weil Format oder Storage von ${keys} keine Snapshots erlaubt.`,
    "no-snapshots-now": () =>
      `${verloren}, weil Vorlagen und Gäste im Ruhezustand keine Snapshots bekommen können.`,
    "only-newest": (storage) => `${verloren}, weil Storage ${storage} nur zum neuesten Snapshot zurückkann.`,
    "too-many": () => `${verloren}, weil der Gast schon zu viele Snapshots hat.`,
    damaged: () => `${verloren}, weil eine Disk beschädigt ist oder fehlt.`,
    snapshots: (names) =>
      `Diese ${hasReplica(names) ? "früheren Stände" : "Snapshots"} gehen verloren: ${names}.`,
    "some-snapshots": () => "Die Snapshots, die dem Replikat fehlen, gehen verloren.",
    overwritten: (keys) =>
      `Auch die abgehängte oder schreibgeschützte Disk ${keys} wird zurückgesetzt. Ihre späteren Änderungen gehen verloren.`,
    unsaved: () =>
      "Was der Gast noch nicht auf seine Disks geschrieben hat, geht verloren, weil sich sein Arbeitsspeicher nicht sichern lässt.",
    lacks: (keys) => `Der Gast läuft ohne ${keys} weiter, denn das fehlt im Replikat.`,
    firewall: () => "Die Firewall-Regeln der Sicherung ersetzen die jetzigen endgültig.",
  },
};

export const useGoBackText = () => ({ en, de })[useLanguage().language];
