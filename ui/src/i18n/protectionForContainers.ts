/** The sentences about protecting and recovering a guest that differ for a container. */

import { deProtection } from "./deProtection";
import { enProtection } from "./enProtection";
import type { ProtectionText } from "./protection";
import type { Rewording } from "./reworded";

export const enProtectionForContainers: Rewording<ProtectionText> = {
  protect: {
    texts: {
      replica: "Another node keeps a recent state of the volumes.",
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
    found: (node, time) => `${node} has a replica of this container, as of ${time}.`,
    noCopy:
      "No node that is online has a replica of this container. If it has a backup, restore that under Storage.",
  },
  copies: {
    origins: { primary: "The container's present volumes" },
    cloneText: (time) =>
      `The new container gets the data as of ${time}, and no network. The original container and its replicas don't change.`,
    startClone: "Start the new container",
    last: "This may be all that is left of the container, because its own volumes can't be reached.",
  },
};

export const deProtectionForContainers: Rewording<ProtectionText> = {
  protect: {
    texts: {
      replica: "Ein anderer Knoten hält einen aktuellen Stand der Volumes.",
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
    found: (node, time) => `${node} hat ein Replikat dieses Containers, Stand ${time}.`,
    noCopy:
      "Kein erreichbarer Knoten hat ein Replikat dieses Containers. Gibt es eine Sicherung, stellen Sie sie unter Storage wieder her.",
  },
  copies: {
    origins: { primary: "Die aktuellen Volumes des Containers" },
    cloneText: (time) =>
      `Der neue Container bekommt den Stand ${time} und kein Netzwerk. Der ursprüngliche Container und seine Replikate ändern sich nicht.`,
    startClone: "Neuen Container starten",
    last: "Das ist vielleicht alles, was vom Container übrig ist, denn seine Volumes sind nicht erreichbar.",
  },
};
