/** The sentences of the views for both types of guests that differ for a container. `WordsFor` applies them. */

import type { Dictionary } from "./en";
import type { Rewording } from "./reworded";

export const enForContainers: Rewording<Dictionary> = {
  anyGuest: "Container",
  guest: {
    protectThis: "Protect this container",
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
    beside: "A new container is created, with new MAC addresses. This container does not change.",
    returns: (node) => `The container is created on ${node}, with its former MAC addresses.`,
    copy: "A new container is created, with new MAC addresses.",
    start: "Start the container afterwards",
    earlier: "Belongs to another guest with this ID",
    modes: { snapshot: "Keep the container running", stop: "Shut the container down and start it again" },
    deleteText: "The container does not change.",
  },
  migrate: {
    onlineText: "The container is shut down, and started again on the target.",
    offlineText: "The container is off and stays off.",
    notAllowed: "can't take this container",
    localResources: (names) => `The container uses what only its node has: ${names}.`,
    toHardware: "Open the resources",
  },
  parts: {
    moveText: "The volume is copied. On a file storage, snapshots need the format qcow2.",
    goesText: "Otherwise it is kept as an unused volume.",
  },
  snapshots: {
    formats: (volumes) =>
      `${volumes}: this format does not support snapshots. Convert it first, while the container is off.`,
    deleteText: "The container does not change. You can no longer go back to this snapshot.",
  },
  replication: {
    none: "This container is not replicated. Add a job to keep a recent replica of its volumes on another node.",
    noTarget: "There is no other node without a replica of this container.",
    unusable: {
      "other-guest": "The replica belongs to an earlier guest with this ID.",
      "no-disks": "The container has no volume to replicate.",
    },
    keptHint: "You can roll the container back to each of them.",
    removeText: "This also deletes the job's replicas on the target node. The container does not change.",
  },
  ha: {
    groupText: "The nodes that may run the container. If you leave one out, the container gets a rule.",
    groupFailed: (reason) => `The container may run on any node, because its rule was refused: ${reason}`,
    anyNode: "The container may run on any node.",
    removeText:
      "The container stays as it is, but is no longer restarted when its node fails. It is also taken out of the HA rules.",
    requests: {
      started: "HA keeps the container running, on another node if its own fails.",
      stopped: "HA keeps the container off. If its node fails, another one takes it over.",
      disabled: "HA keeps the container off and leaves it on its node.",
      ignored: "HA does nothing with the container: start and stop it yourself.",
    },
    maxAgeText:
      "How many seconds of writes a failover may lose. With an older replica, the container waits for its node. Empty: the cluster's default.",
  },
};

export const deForContainers: Rewording<Dictionary> = {
  anyGuest: "Container",
  guest: {
    protectThis: "Diesen Container absichern",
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
    beside: "Es entsteht ein neuer Container mit neuen MAC-Adressen. Dieser Container bleibt unverändert.",
    returns: (node) => `Der Container wird auf ${node} angelegt, mit seinen bisherigen MAC-Adressen.`,
    copy: "Es entsteht ein neuer Container mit neuen MAC-Adressen.",
    start: "Container danach starten",
    earlier: "Gehört zu einem anderen Gast mit dieser ID",
    modes: { snapshot: "Container läuft weiter", stop: "Container herunterfahren und wieder starten" },
    deleteText: "Der Container ändert sich nicht.",
  },
  migrate: {
    onlineText: "Der Container fährt herunter und startet auf dem Ziel neu.",
    offlineText: "Der Container ist aus und bleibt aus.",
    notAllowed: "kann diesen Container nicht aufnehmen",
    localResources: (names) => `Der Container verwendet, was nur sein Knoten hat: ${names}.`,
    toHardware: "Ressourcen öffnen",
  },
  parts: {
    moveText: "Das Volume wird kopiert. Auf einem Datei-Storage brauchen Snapshots das Format qcow2.",
    goesText: "Sonst bleibt es als ungenutztes Volume erhalten.",
  },
  snapshots: {
    formats: (volumes) =>
      `${volumes}: Dieses Format unterstützt keine Snapshots. Wandeln Sie es zuerst um. Der Container muss dafür aus sein.`,
    deleteText:
      "Der Container ändert sich nicht. Sie können ihn nicht mehr auf diesen Snapshot zurücksetzen.",
  },
  replication: {
    none: "Dieser Container wird nicht repliziert. Fügen Sie einen Job hinzu, damit ein anderer Knoten ein aktuelles Replikat seiner Volumes hat.",
    noTarget: "Es gibt keinen anderen Knoten ohne Replikat dieses Containers.",
    unusable: {
      "other-guest": "Das Replikat gehört zu einem früheren Gast mit dieser ID.",
      "no-disks": "Der Container hat kein Volume, das repliziert wird.",
    },
    keptHint: "So viele bleiben erhalten. Sie können den Container auf jedes zurücksetzen.",
    removeText: "Das löscht auch die Replikate des Jobs auf dem Zielknoten. Der Container ändert sich nicht.",
  },
  ha: {
    groupText:
      "Die Knoten, auf denen der Container laufen darf. Lassen Sie einen weg, bekommt er eine Regel.",
    groupFailed: (reason) =>
      `Der Container darf auf jedem Knoten laufen, weil seine Regel abgelehnt wurde: ${reason}`,
    anyNode: "Der Container darf auf jedem Knoten laufen.",
    removeText:
      "Der Container bleibt, wie er ist, wird beim Ausfall seines Knotens aber nicht mehr neu gestartet. Er wird auch aus den HA-Regeln genommen.",
    requests: {
      started: "HA hält den Container in Betrieb, beim Ausfall seines Knotens auf einem anderen.",
      stopped: "HA hält den Container ausgeschaltet. Fällt sein Knoten aus, übernimmt ihn ein anderer.",
      disabled: "HA hält den Container ausgeschaltet und lässt ihn auf seinem Knoten.",
      ignored: "HA tut nichts mit dem Container: Sie starten und stoppen ihn selbst.",
    },
    maxAgeText:
      "Wie viele Sekunden bei einem Failover verloren gehen dürfen. Ist das Replikat älter, wartet der Container auf seinen Knoten. Leer: Vorgabe des Clusters.",
  },
};
