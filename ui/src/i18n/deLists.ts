import type { Shape } from "./en";
import type { enLists } from "./enLists";

export const deLists: Shape<typeof enLists> = {
  lists: {
    filter: "Filter",
    matching: (count, all) => `${count} von ${all}`,
    more: (count) => `Mehr anzeigen (noch ${count})`,
    select: (name) => `${name} auswählen`,
    selectAll: "Alle auswählen",
    selected: (count) => `${count} ausgewählt`,
  },
  search: {
    label: "Suchen",
    hint: "Suchen oder Aktion ausführen ( / )",
    results: "Ergebnisse",
    noMatch: (text) => `Nichts passt zu „${text}“.`,
    asking: (count) => `VMs werden nach ihren Adressen gefragt (noch ${count})…`,
    keywords: {
      summary: "probleme",
      cluster: "beitreten quorum stimmen qdevice links corosync",
      storage: "speicher nfs smb cifs verzeichnis restic",
      backups: "backup jobs zeitplan aufbewahrung",
      ha: "hochverfügbarkeit regeln gruppen failover",
      notifications: "e-mail smtp webhook gotify",
      realms: "ldap active directory sync",
      create: "neue anlegen",
    },
  },
  bulk: {
    names: {
      start: "Starten",
      shutdown: "Herunterfahren",
      migrate: "Migrieren…",
      backup: "Sichern…",
      tags: "Tags…",
      pool: "Pool…",
    },
    titles: {
      start: (vms) => `${vms} starten?`,
      shutdown: (vms) => `${vms} herunterfahren?`,
      migrate: (vms) => `${vms} migrieren`,
      backup: (vms) => `${vms} sichern`,
      tags: (vms) => `Tags von ${vms}`,
      pool: (vms) => `Pool von ${vms}`,
    },
    choose: { tags: "Tags wählen", pool: "Pool wählen" },
    count: (count) => (count === 1 ? "1 VM" : `${count} VMs`),
    leftOut: "Ausgelassen",
    reachesNone: "Der Zustand der ausgewählten VMs oder Ihre Rechte lassen das nicht zu.",
    shutdownText:
      "Jede VM wird gebeten herunterzufahren. Tut sie das nicht in drei Minuten, läuft sie weiter, außer unter HA.",
    migrateText:
      "Laufende VMs laufen weiter, und lokale Festplatten werden kopiert. Das Protokoll nennt jede VM, die nicht umziehen kann.",
    backupText: "Die VMs laufen weiter. Jeder Knoten startet einen eigenen Task.",
    noStorage: "Kein Storage für Sicherungen ist auf allen Knoten dieser VMs verfügbar.",
    newTags: "Neue Tags",
    notATag: (word) =>
      `„${word}“ ist kein Tag. Verwenden Sie Buchstaben ohne Umlaute, Ziffern und _ . + -, und Leerzeichen zwischen Tags.`,
  },
  allReplication: {
    none: "Keine VM wird repliziert. Ein Replikat ist eine Kopie der Festplatten einer VM auf einem anderen Knoten.",
    silent: (node) => `unbekannt, weil ${node} nicht antwortet`,
    choose: "Welche VM möchten Sie replizieren?",
    open: "Replikation öffnen",
  },
  pools: {
    pool: "Pool",
    text: "Ein Pool fasst VMs zusammen, sodass ein Recht oder ein Sicherungsjob für alle gilt. Um ihn zu füllen, wählen Sie unter Virtuelle Maschinen einige aus und klicken auf „Pool“.",
    add: "Pool hinzufügen",
    without: "Kein Pool",
    createFirst: "Es gibt noch keinen Pool. Legen Sie unter Einstellungen → Pools einen an.",
    rights: "Rechte und Sicherungsjobs des Pools gelten für seine VMs.",
    notEmpty: "Nehmen Sie zuerst die VMs aus dem Pool.",
    removeAsk: (name) => `Pool ${name} entfernen?`,
    removeText: "Die Rechte auf dem Pool werden ebenfalls entfernt.",
  },
};
