/** The sentences of the views for both types of guests that differ for a container. `WordsFor` applies them. */

import type { Dictionary } from "./en";

type Area = "guest" | "console" | "hardware" | "backup";
type Rewording = { [Name in Area]: Partial<Dictionary[Name]> };

export const reworded = (t: Dictionary, words: Rewording): Dictionary => ({
  ...t,
  guest: { ...t.guest, ...words.guest },
  console: { ...t.console, ...words.console },
  hardware: { ...t.hardware, ...words.hardware },
  backup: { ...t.backup, ...words.backup },
});

export const enForContainers: Rewording = {
  guest: {
    agentSilent: "unknown",
    noTasks: "No task of this container has run yet.",
    noOwnTasks: "You have not started a task of this container yet.",
    confirmStopText: "All programs in the container are killed at once, and lose what they have not saved.",
    confirmShutdownText: "The container is asked to shut down.",
    confirmRebootText: "The container is asked to shut down, then started again. Pending changes apply.",
    removeText: "This deletes the container, its configuration and all its volumes. Bound directories stay.",
  },
  console: { off: "The container is off, so its console is empty." },
  hardware: {
    waiting: "Marked changes apply at the container's next start.",
    growText: "Volumes can only grow. The file system grows too.",
    detachText:
      "The container loses the mount point. A volume is kept as unused, and a directory stays as it is.",
    destroyText: "All data on the volume is lost.",
    removeText: "The container loses it now, or else at its next start.",
  },
  backup: {
    vmid: "ID",
    vmidHint: "With another ID, a new container is created.",
    overwrites: "The container gets the settings and files of the backup. Data written since then is lost.",
    beside: "A new container is created, with new MAC addresses. This container does not change.",
    returns: (node) => `The container is created on ${node}, with its former MAC addresses.`,
    copy: "A new container is created, with new MAC addresses.",
    away: (node) => `The backup is on node ${node}, so the new container is created there.`,
    start: "Start the container afterwards",
  },
};

export const deForContainers: Rewording = {
  guest: {
    agentSilent: "unbekannt",
    noTasks: "Für diesen Container lief noch kein Task.",
    noOwnTasks: "Sie haben für diesen Container noch keinen Task gestartet.",
    confirmStopText:
      "Alle Programme im Container werden sofort beendet und verlieren, was sie nicht gespeichert haben.",
    confirmShutdownText: "Der Container wird zum Herunterfahren aufgefordert.",
    confirmRebootText: "Der Container fährt herunter und startet neu. Ausstehende Änderungen werden wirksam.",
    removeText:
      "Der Container, seine Konfiguration und alle seine Volumes werden gelöscht. Eingebundene Verzeichnisse bleiben.",
  },
  console: { off: "Der Container ist aus, daher ist seine Konsole leer." },
  hardware: {
    waiting: "Markierte Änderungen gelten ab dem nächsten Start des Containers.",
    growText: "Volumes können nur wachsen. Das Dateisystem wächst mit.",
    detachText:
      "Der Container verliert den Einhängepunkt. Ein Volume bleibt ungenutzt erhalten, ein Verzeichnis bleibt unverändert.",
    destroyText: "Alle Daten auf dem Volume gehen verloren.",
    removeText: "Der Container verliert es sofort oder beim nächsten Start.",
  },
  backup: {
    vmid: "ID",
    vmidHint: "Mit einer anderen ID entsteht ein neuer Container.",
    overwrites:
      "Der Container erhält die Einstellungen und Dateien der Sicherung. Neuere Daten gehen verloren.",
    beside: "Es entsteht ein neuer Container mit neuen MAC-Adressen. Dieser Container bleibt unverändert.",
    returns: (node) => `Der Container wird auf ${node} angelegt, mit seinen bisherigen MAC-Adressen.`,
    copy: "Es entsteht ein neuer Container mit neuen MAC-Adressen.",
    away: (node) => `Die Sicherung liegt auf Knoten ${node}, daher entsteht der neue Container dort.`,
    start: "Container danach starten",
  },
};
