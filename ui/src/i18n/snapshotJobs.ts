/** The words of snapshot jobs that backup jobs don't have. They load with their view. */

import { useLanguage } from "./text";

const en = {
  title: "Snapshot jobs",
  none: "There is no snapshot job yet. Add one, and you can go back to an hour ago. Snapshots share the guest's disks, so they replace no backup.",
  name: "Name",
  nameHint: "The snapshots' names begin with it. The job takes over those of an earlier job with this name.",
  keeps: "Keeps",
  count: "Snapshots",
  addTitle: "Add a snapshot job",
  editTitle: "Edit the snapshot job",
  schedules: {
    "*/15": "every 15 minutes",
    hourly: "every hour",
    "*/6:00": "every 6 hours",
    daily: "every night at 00:00",
  },
  retention: "Snapshots to keep",
  retentionHint: "The job deletes only its own snapshots. To keep one for good, change its notes.",
  costs:
    "Each snapshot pauses the guest for a moment. With many snapshots, a migration takes longer, and a disk can't be deleted or given away.",
  removeText: "The job takes no more snapshots, and those that it has taken no longer expire.",
  clear: (count: number) => (count === 1 ? "Also delete its snapshot" : `Also delete its ${count} snapshots`),
  offline: (nodes: string) => `The guests of ${nodes} keep theirs, because they can't be reached.`,
};

const de: typeof en = {
  title: "Snapshot-Jobs",
  none: "Es gibt noch keinen Snapshot-Job. Mit einem Job kommen Sie zum Stand von vor einer Stunde zurück. Snapshots liegen in den Festplatten des Gasts und ersetzen daher keine Sicherung.",
  name: "Name",
  nameHint:
    "So beginnen die Namen der Snapshots. Der Job übernimmt die Snapshots eines früheren Jobs mit diesem Namen.",
  keeps: "Behält",
  count: "Snapshots",
  addTitle: "Snapshot-Job hinzufügen",
  editTitle: "Snapshot-Job bearbeiten",
  schedules: {
    "*/15": "alle 15 Minuten",
    hourly: "jede Stunde",
    "*/6:00": "alle 6 Stunden",
    daily: "jede Nacht um 00:00",
  },
  retention: "Aufzubewahrende Snapshots",
  retentionHint:
    "Der Job löscht nur seine eigenen Snapshots. Um einen dauerhaft zu behalten, ändern Sie seine Notizen.",
  costs:
    "Jeder Snapshot hält den Gast kurz an. Mit vielen Snapshots dauert eine Migration länger, und eine Festplatte lässt sich weder löschen noch abgeben.",
  removeText: "Der Job legt keine Snapshots mehr an, und die vorhandenen verfallen nicht mehr.",
  clear: (count) => (count === 1 ? "Auch seinen Snapshot löschen" : `Auch seine ${count} Snapshots löschen`),
  offline: (nodes) => `Die Gäste von ${nodes} sind nicht erreichbar und behalten ihre Snapshots.`,
};

export const useSnapshotJobText = () => ({ en, de })[useLanguage().language];
