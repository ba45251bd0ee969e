/** The sentences about protecting and recovering a guest that differ for a container. */

import { deProtection } from "./deProtection";
import { enProtection } from "./enProtection";
import type { ProtectionText } from "./protection";
import type { Rewording } from "./reworded";

export const enProtectionForContainers: Rewording<ProtectionText> = {
  protect: {
    texts: {
      replica: "Another node keeps a copy of the volumes.",
      ha: "If the container's node fails, the container starts on another node.",
    },
    done: { ha: "HA manages the container.", backup: "A job backs the container up." },
    needless: "The container needs no replica, because it has no local volumes.",
    obstacles: {
      "needs-replica": () => "HA needs a replica, because the container has local volumes.",
      "no-storage": () => "No storage of the container's node takes backups.",
      unfit: (reason) => `No other node could start the container: ${reason}.`,
    },
    note: (step) =>
      step.kind === "manage" && step.settings.state === "stopped"
        ? "The container stays off until you start it."
        : enProtection.protect.note(step),
    step: (step) => (step.kind === "manage" ? "Put the container under HA" : enProtection.protect.step(step)),
  },
  recover: {
    found: (node, time) => `${node} has a copy of this container's volumes, as of ${time}.`,
    noCopy:
      "No node that is online has a replica of this container. If it has a backup, restore that under Storage.",
    loses: (time, node) =>
      `The container starts with its data as of ${time}. What it wrote later stays on ${node}, as another copy.`,
    losesSnapshots: "The container loses the snapshots that this copy lacks.",
    isOffText: "A node that is only cut off may still run the container. The container would then run twice.",
    runs: "The container is shut down first, and started afterwards.",
    stays: (node) => `Keep the container on ${node}, and only roll its volumes back`,
    rollbackText: (time) =>
      `The volumes return to their state of ${time}. Its settings and snapshots stay. The present state is first saved as a restore point, for a day.`,
  },
  copies: {
    origins: { primary: "Primary: the container's volumes" },
    cloneText: (time) =>
      `The new container gets the data as of ${time}, and no network. The original container and its copies don't change.`,
    startClone: "Start the new container",
    last: "This may be the last copy of the container, because its own volumes can't be reached.",
  },
};

export const deProtectionForContainers: Rewording<ProtectionText> = {
  protect: {
    texts: {
      replica: "Ein anderer Knoten hält eine Kopie der Volumes.",
      ha: "Fällt der Knoten des Containers aus, startet der Container auf einem anderen.",
    },
    done: { ha: "HA verwaltet den Container.", backup: "Ein Job sichert den Container." },
    needless: "Der Container braucht kein Replikat, weil er keine lokalen Volumes hat.",
    obstacles: {
      "needs-replica": () => "HA braucht ein Replikat, weil der Container lokale Volumes hat.",
      unfit: (reason) => `Kein anderer Knoten könnte den Container starten: ${reason}.`,
    },
    note: (step) =>
      step.kind === "manage" && step.settings.state === "stopped"
        ? "Der Container bleibt aus, bis Sie ihn starten."
        : deProtection.protect.note(step),
    step: (step) => (step.kind === "manage" ? "Container in HA aufnehmen" : deProtection.protect.step(step)),
  },
  recover: {
    found: (node, time) => `${node} hat eine Kopie der Volumes dieses Containers, Stand ${time}.`,
    noCopy:
      "Kein erreichbarer Knoten hat ein Replikat dieses Containers. Gibt es eine Sicherung, stellen Sie sie unter Storage wieder her.",
    loses: (time, node) =>
      `Der Container startet mit dem Stand ${time}. Was er danach geschrieben hat, bleibt als weitere Kopie auf ${node}.`,
    losesSnapshots: "Der Container verliert die Snapshots, die dieser Kopie fehlen.",
    isOffText:
      "Auf einem Knoten, der nur vom Netz getrennt ist, kann der Container noch laufen. Er liefe dann doppelt.",
    runs: "Der Container wird vorher heruntergefahren und danach wieder gestartet.",
    stays: (node) => `Container auf ${node} lassen und nur die Volumes zurücksetzen`,
    rollbackText: (time) =>
      `Die Volumes bekommen wieder den Stand ${time}. Einstellungen und Snapshots bleiben. Der jetzige Stand wird vorher für einen Tag als Wiederherstellungspunkt gespeichert.`,
  },
  copies: {
    origins: { primary: "Primärkopie: die Volumes des Containers" },
    cloneText: (time) =>
      `Der neue Container bekommt den Stand ${time} und kein Netzwerk. Der ursprüngliche Container und seine Kopien ändern sich nicht.`,
    startClone: "Neuen Container starten",
    last: "Das ist vielleicht die letzte Kopie des Containers, denn seine Volumes sind nicht erreichbar.",
  },
};
