/** The sentences of the cluster's views that differ if it has containers. `WordsFor` applies them. */

import type { Dictionary } from "./en";
import type { Rewording } from "./reworded";

export const enForGuests: Rewording<Dictionary> = {
  anyGuest: "Guest",
  backupJobs: {
    none: "There is no backup job yet. Add one, and your guests are backed up by themselves.",
    uncovered: (count) =>
      count === 1 ? "1 guest is in no backup job" : `${count} guests are in no backup job`,
    guests: "Guests",
    chosen: { all: "all guests", exclude: (vmids) => `all guests but ${vmids}`, vmid: (vmids) => vmids },
    choice: "Guests to back up",
    nodeHint: "Each node backs up its own guests.",
    modes: { snapshot: "Keep the guests running", stop: "Shut each guest down and start it again" },
    retention: "Backups to keep of each guest",
  },
  allReplication: {
    none: "No guest is replicated. A replica holds a guest's disks on another node.",
    choose: "Which guest do you want to replicate?",
  },
  ha: {
    resources: "Guests under HA",
    none: "HA manages no guests yet. Add the guests that should start on another node when theirs fails.",
    addTitle: "Add a guest to HA",
    allManaged: "HA already manages all guests.",
    outlook: {
      elsewhere: "Guests that HA takes elsewhere",
      off: "Guests that stay off until it is back",
      empty: "No guest runs on this node.",
    },
  },
};

export const deForGuests: Rewording<Dictionary> = {
  anyGuest: "Gast",
  backupJobs: {
    none: "Es gibt noch keinen Sicherungsjob. Fügen Sie einen hinzu, damit Ihre Gäste von selbst gesichert werden.",
    uncovered: (count) =>
      count === 1 ? "1 Gast ist in keinem Sicherungsjob" : `${count} Gäste sind in keinem Sicherungsjob`,
    guests: "Gäste",
    chosen: { all: "alle Gäste", exclude: (vmids) => `alle Gäste außer ${vmids}`, vmid: (vmids) => vmids },
    choice: "Zu sichernde Gäste",
    nodeHint: "Jeder Knoten sichert seine eigenen Gäste.",
    modes: { snapshot: "Gäste laufen weiter", stop: "Jeden Gast herunterfahren und wieder starten" },
    retention: "Aufzubewahrende Sicherungen je Gast",
  },
  allReplication: {
    none: "Kein Gast wird repliziert. Ein Replikat enthält die Festplatten eines Gasts auf einem anderen Knoten.",
    choose: "Welchen Gast möchten Sie replizieren?",
  },
  ha: {
    resources: "Gäste unter HA",
    none: "HA verwaltet noch keine Gäste. Fügen Sie die Gäste hinzu, die beim Ausfall ihres Knotens auf einem anderen starten sollen.",
    addTitle: "Gast zu HA hinzufügen",
    allManaged: "HA verwaltet bereits alle Gäste.",
    outlook: {
      elsewhere: "Gäste, die HA übernimmt",
      off: "Gäste, die bis zu seiner Rückkehr aus bleiben",
      empty: "Auf diesem Knoten läuft kein Gast.",
    },
  },
};
