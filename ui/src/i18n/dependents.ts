/** The words about what depends on an object. */

import type { Consequence } from "../api/dependents";
import { useLanguage } from "./text";

/** The start of each code's sentence. A colon and the dependents' names follow. */
const enSentences: Record<Consequence["code"], string> = {
  "cannot-start": "These guests can't start without it",
  "loses-unused-disk": "These guests can't reach an unused disk without it",
  "snapshot-breaks": "These snapshots need it",
  "replica-lost": "These replicas lose their data, unless it is added again before their jobs run",
  "storage-breaks": "These storages don't work without it",
  "uses-network": "It can't be removed while these guests use it",
  "job-fails": "These jobs fail without it, until you change them",
  "job-loses-place": "These backup jobs can't copy to it, until you give them another place",
  "job-keeps-guest": "These jobs go on naming it, and report that as an error",
  "no-backups": "No other job backs up these guests",
  "no-scheduled-snapshots": "No other job takes snapshots of these guests",
  "no-snapshots": "The new storage or format has no snapshots, so this guest can take none",
  "job-skips-guest": "These snapshot jobs then leave the guest out",
  "ha-stays-off": "HA then can't start these guests on another node",
  "sync-ends": "A failover of this guest then loses the writes since the last replication",
  "no-recipient": "These notification targets have no other recipient",
  "forward-breaks": "These port forwards don't work without it",
  "no-renewal": "These nodes can't renew their certificates without it",
  "snapshot-stays": "These snapshots stay with the old disk",
  "snapshot-goes": "These snapshots are deleted with it",
  "storage-goes": "These storages are removed with it, but keep their data",
  "leaves-job": "It leaves these jobs",
  "job-goes": "These jobs have no other guest, and are removed",
  "job-disabled": "These jobs run only there, and are disabled",
  "replication-goes": "These replication jobs end",
  "leaves-ha": "HA no longer manages this guest",
  "leaves-rule": "It leaves these HA rules",
  "forward-goes": "These port forwards are removed",
  "token-goes": "These API tokens stop working",
  "user-disabled": "These users are disabled",
  "member-loses-rights": "These users lose the group's permissions",
  "permission-goes": "These permissions are removed",
  "leaves-pool": "It leaves these pools",
  "leaves-target": "These notification targets no longer mail to this user",
};

const en = {
  checking: "Checking what depends on it…",
  unknown: "Kvorum can't tell what depends on it",
  breaks: "Something depends on it",
  follows: "What else changes",
  more: (count: number) => `and ${count} more`,
  hidden: (count: number) => `${count} that you may not see`,
  sentences: enSentences,
};

const de: typeof en = {
  checking: "Abhängigkeiten werden geprüft …",
  unknown: "Kvorum kann die Abhängigkeiten nicht prüfen",
  breaks: "Davon hängt etwas ab",
  follows: "Was sich außerdem ändert",
  more: (count) => `und ${count} weitere`,
  hidden: (count) => `${count}, für deren Anzeige Ihnen die Rechte fehlen`,
  sentences: {
    "cannot-start": "Diese Gäste starten danach nicht mehr",
    "loses-unused-disk": "Diese Gäste erreichen danach eine unbenutzte Festplatte nicht mehr",
    "snapshot-breaks": "Diese Snapshots sind darauf angewiesen",
    "replica-lost":
      "Diese Replikate verlieren ihre Daten, wenn der Storage beim nächsten Lauf ihrer Jobs noch fehlt",
    "storage-breaks": "Diese Storages funktionieren danach nicht mehr",
    "uses-network": "Das Netzwerk lässt sich nicht entfernen, solange diese Gäste daran hängen",
    "job-fails": "Diese Jobs schlagen fehl, bis Sie sie ändern",
    "job-loses-place":
      "Diese Sicherungsjobs können ihre Kopie nicht mehr ablegen, bis Sie ihnen einen anderen Ort geben",
    "job-keeps-guest": "Diese Jobs nennen den Gast weiterhin und melden das als Fehler",
    "no-backups": "Kein anderer Job sichert diese Gäste",
    "no-scheduled-snapshots": "Kein anderer Job legt Snapshots dieser Gäste an",
    "no-snapshots":
      "Der neue Storage oder das Format kennt keine Snapshots, daher bekommt dieser Gast keine mehr",
    "job-skips-guest": "Diese Snapshot-Jobs lassen den Gast danach aus",
    "ha-stays-off": "HA kann diese Gäste danach auf keinem anderen Knoten starten",
    "sync-ends": "Bei einem Failover fehlt diesem Gast danach alles seit der letzten Replikation",
    "no-recipient": "Diese Benachrichtigungsziele haben keinen anderen Empfänger",
    "forward-breaks": "Diese Portweiterleitungen funktionieren danach nicht mehr",
    "no-renewal": "Diese Knoten können ihr Zertifikat danach nicht mehr erneuern",
    "snapshot-stays": "Diese Snapshots bleiben bei der alten Festplatte",
    "snapshot-goes": "Diese Snapshots werden mit gelöscht",
    "storage-goes": "Diese Storages werden mit entfernt, behalten aber ihre Daten",
    "leaves-job": "Der Gast wird aus diesen Jobs entfernt",
    "job-goes": "Diese Jobs haben keinen anderen Gast und werden entfernt",
    "job-disabled": "Diese Jobs laufen nur dort und werden deaktiviert",
    "replication-goes": "Diese Replikationsjobs enden",
    "leaves-ha": "HA verwaltet diesen Gast nicht mehr",
    "leaves-rule": "Der Gast wird aus diesen HA-Regeln entfernt",
    "forward-goes": "Diese Portweiterleitungen werden entfernt",
    "token-goes": "Diese API-Token werden ungültig",
    "user-disabled": "Diese Benutzer werden deaktiviert",
    "member-loses-rights": "Diese Benutzer verlieren die Berechtigungen der Gruppe",
    "permission-goes": "Diese Berechtigungen werden entfernt",
    "leaves-pool": "Die Mitgliedschaft in diesen Pools endet",
    "leaves-target": "Diese Benachrichtigungsziele schreiben dem Benutzer nicht mehr",
  },
};

export const useDependentsText = () => ({ en, de })[useLanguage().language];
