/** The words for the server's verdicts about protection, in German. */

import type { VerdictText } from "./verdict";

export const deVerdict: VerdictText = {
  title: "Absicherung der Gäste",
  levels: { fine: "in Ordnung", note: "Hinweis", unknown: "unbekannt", gap: "Lücke", broken: "Problem" },
  parts: { backup: "Sicherung", replica: "Replikat", ha: "HA" },
  failure: "Bei Ausfall",
  protect: (name) => `${name} absichern`,
  waive: "Als unnötig markieren",
  demand: "Rückgängig",
  toJobs: "Jobs ändern",
  toStorages: "Storage hinzufügen",
  ofJob: (text, job) => `${text} (Job ${job})`,
  findings: {
    "backup-ok": ({ age, storage }) => `vor ${age}${storage && `, auf ${storage}`}`,
    "backup-none": () => "fehlt",
    "backup-pending": ({ age, storage }) =>
      age ? `vor ${age}; der Job lief noch nicht` : `steht${storage && ` auf ${storage}`} noch aus`,
    "backup-no-job": ({ age }) => `vor ${age}, aber in keinem Job`,
    "backup-missing": ({ storage }) => `keine Sicherung mehr vorhanden${storage && ` auf ${storage}`}`,
    "backup-overdue": ({ age, storage }) =>
      `überfällig${storage && ` auf ${storage}`}${age && `, zuletzt vor ${age}`}`,
    "backup-failed": ({ age, storage }) => `vor ${age}${storage && ` auf ${storage}`} fehlgeschlagen`,
    "backup-unknown": ({ storage, node, cause, names }) =>
      `unbekannt${storage && ` auf ${storage}`}${node && ` (${node})`}: ${cause}${names && ` (${names})`}`,
    "backup-beside-disk": ({ cause }) =>
      `auf demselben ${cause ? "Datenträger" : "Storage"} wie die Festplatten`,
    "backup-second-offline": ({ storage, node }) =>
      `einer ihrer Orte ist offline${storage && `: ${storage}`}${node && ` auf ${node}`}`,
    "backup-second-away": ({ node, cause, age }) =>
      `ihr anderer Ort, ${node || "ein Knoten"}, ${cause}${age && `; die Sicherung dort ist ${age} alt`}`,
    "backup-copy-missing": ({ storage, node, age }) =>
      `keine aktuelle Sicherung${storage && ` auf ${storage}`}${node && ` (${node})`}${age && `, zuletzt vor ${age}`}: Job ausführen`,
    "backup-on-node": () => "auf demselben Knoten wie die Festplatten",
    "backup-leaves-out": ({ names }) => `ohne ${names}`,
    "backup-lacks": ({ names }) => `in der neuesten fehlt ${names}`,
    "backup-in-cluster": () => "keine Sicherung außerhalb des Clusters: externen Ort hinzufügen",
    "backup-test-failed": ({ age, storage, cause }) =>
      `vor ${age}${storage && `, auf ${storage}`}: ${cause || "Restore-Test fehlgeschlagen"}`,
    "backup-needless": () => "nicht nötig",
    "test-passed": ({ age, cause, service }) =>
      `Restore-Test${cause && " einer älteren Sicherung"} vor ${age} bestanden` +
      (service && (service === "checked" ? ", Dienst geprüft" : ", Dienst nicht geprüft")),
    "test-failed": ({ age, cause }) =>
      cause ? `eine Sicherung ist ${cause}, erkannt vor ${age}` : `Restore-Test vor ${age} fehlgeschlagen`,
    "test-none": () => "noch kein Restore-Test",
    "replica-ok": ({ node, age }) => `auf ${node}, ${age} alt`,
    "replica-complete": ({ node }) => `auf ${node}, vollständig`,
    "replica-in-sync": ({ node }) => `auf ${node}, synchron`,
    "replica-catching-up": ({ node, percent }) => `auf ${node}, holt auf, ${percent} %`,
    "replica-alone": ({ node, since }) => `auf ${node}, nicht synchron${since && ` seit ${since}`}`,
    "replica-none": () => "fehlt",
    "replica-needless": () => "nicht nötig",
    "replica-missing": ({ node }) => `kein vollständiges Replikat auf ${node}`,
    "replica-offline": ({ node }) => `auf ${node}, der offline ist`,
    "replica-away": ({ node, cause, age }) => `auf ${node}${age && `, ${age} alt`}; der Knoten ${cause}`,
    "replica-unusable": ({ node, cause }) => `auf ${node}, nicht nutzbar${cause && `: ${cause}`}`,
    "replica-failing": ({ node, age }) =>
      `der Job nach ${node} schlägt fehl${age && `; das Replikat ist ${age} alt`}`,
    "replica-overdue": ({ node, age }) => `auf ${node}, überfällig, ${age} alt`,
    "replica-abandoned": ({ node, age, cause }) => `auf ${node}${age && `, ${age} alt`}: ${cause}`,
    "replica-leaves-out": ({ names }) => `ohne ${names}`,
    "ha-starts": ({ node, age }) =>
      `startet auf ${node || "einem anderen Knoten"}${age && ` und verliert die letzten ${age}`}`,
    "ha-moves": ({ node }) => `ist aus und wechselt ohne Start auf ${node || "einen anderen Knoten"}`,
    "ha-none": ({ cause }) => cause || "nicht unter HA",
    "ha-needless": () => "braucht kein HA",
    "ha-stays-off": ({ cause }) => `bleibt aus${cause && `: ${cause}`}`,
    "ha-stays": ({ cause }) => `ist aus und kann nirgends sonst starten${cause && `: ${cause}`}`,
    "ha-bound": ({ names }) => `durch ${names} an den Knoten gebunden`,
    "ha-device-stays": ({ names }) => `bleibt beim Failover zurück: ${names}`,
    "ha-node-offline": ({ node }) => `${node} ist gerade offline`,
    "ha-unknown": () => "zurzeit unbekannt",
  },
  causes: {
    offline: "der Knoten ist offline",
    reboot: "startet neu",
    off: "ist absichtlich aus",
    sleep: "schläft",
    unreachable: "der Storage antwortet nicht",
    unusable: "der Storage ist deaktiviert oder fehlt",
    unshared: "die Knoten sehen verschiedene Dateien",
    unlisted: "wird gerade geprüft",
    unreadable: "die Sicherung ist nicht lesbar",
    damaged: "beschädigt",
    folder: "sie ging in einen Ordner außerhalb aller Storages",
    "lacks-disk": "eine Festplatte fehlt",
    "disk-replaced": "eine Festplatte wurde ersetzt",
    "other-guest": "es gehört zu einem früheren Gast",
    "no-disks": "keine Festplatte wird repliziert",
    "no-job": "kein Job aktualisiert es",
    removing: "es wird entfernt",
    disabled: "der Job ist deaktiviert",
  },
};
