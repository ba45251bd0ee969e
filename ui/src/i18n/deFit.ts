/** What the check before a migration finds, in German. The codes are declared in guests/model/fit.py. */

export const deFit = {
  found: {
    bridge:
      "Auf {node} fehlt die Bridge {value} für {key}. Legen Sie sie dort an, oder wählen Sie eine andere.",
    cd: "Auf {node} fehlt die CD {value} aus {key}. Werfen Sie sie aus, oder stellen Sie sie dort bereit.",
    volume:
      "{node} findet die Festplatte {value} ({key}) nicht. Prüfen Sie, ob das Storage dort eingehängt ist.",
    snippet:
      "Auf {node} fehlt die Datei {value} ({key}). Kopieren Sie sie dorthin oder auf ein gemeinsames Storage.",
    device: "{key} ist ein Gerät des jetzigen Knotens. Entfernen Sie es, oder fahren Sie die VM herunter.",
    "processor-vendor":
      "{node} hat einen Prozessor eines anderen Herstellers, sodass die VM abstürzen kann. Wählen Sie einen anderen Knoten, oder fahren Sie die VM herunter.",
    "unlisted-snapshot":
      "{value} ({key}) hat fremde Snapshots, die nicht mitkommen. Die alte Disk bleibt deshalb auf dem bisherigen Knoten, bis Sie sie löschen.",
    "unreferenced-volume": "{value} bleibt zurück, weil es nicht zu den Festplatten der VM gehört.",
    "foreign-volume":
      "Die Festplatte {value} ({key}) gehört nicht zu dieser VM. Entfernen Sie sie zuerst aus der VM.",
    mapping:
      "Das Mapping {value} ({key}) ist auf {node} nicht nutzbar. Prüfen Sie seinen Eintrag und das Gerät dort.",
    storage:
      "Das Storage {value} ist auf {node} nicht nutzbar. Prüfen Sie seine Einstellungen und seinen Zustand dort.",
    accelerator: "{node} kann KVM nicht nutzen. Die Probleme des Knotens nennen die Ursache.",
    processor: "Der Prozessor von {node} passt nicht zur VM. Wählen Sie einen anderen Knoten oder CPU-Typ.",
    qemu: "QEMU auf {node} kann diese VM nicht übernehmen. Aktualisieren oder ergänzen Sie QEMU dort.",
    replica: "{node} hat kein Replikat von {value} ({key}). Replizieren Sie den Gast dorthin.",
    "not-replicated":
      "Die Replikation lässt {value} ({key}) aus. Nehmen Sie die Festplatte in die Replikation auf.",
    unused: "Die ausgehängte Festplatte {value} ({key}) bleibt zurück.",
    pending: "Die vorgemerkte Festplatte {value} ({key}) bleibt zurück.",
    snapshot: "Der Snapshot {value} bleibt zurück und wird entfernt.",
    "earlier-replica": "Das frühere Replikat {value} bleibt auf dem alten Knoten zurück.",
    "saved-memory":
      "Der gespeicherte Arbeitsspeicher der VM ist auf {node} nicht nutzbar. Setzen Sie die VM zuerst fort.",
    "device-path":
      "Auf {node} fehlt das Gerät für {key}. Schließen Sie es dort an, oder entfernen Sie es aus dem Gast.",
    path: "{key} ist ein Pfad auf dem jetzigen Knoten. Verschieben Sie die Daten auf ein Storage.",
    "linked-clone": "Der verknüpfte Klon {value} ({key}) wird zu einer vollständigen Kopie.",
    unexamined: "{value} ließ sich nicht prüfen.",
  },
  unknown: {
    bridge: "Prüfen Sie, ob es auf {node} die Bridge {value} ({key}) gibt.",
    cd: "Prüfen Sie, ob {node} die CD {value} ({key}) hat, oder werfen Sie sie aus.",
    snippet: "Prüfen Sie, ob {node} die Datei {value} ({key}) hat.",
    device: "Prüfen Sie, ob das Gerät für {key} an {node} angeschlossen ist.",
    mapping: "Prüfen Sie, ob das Mapping {value} ({key}) auf {node} funktioniert.",
    path: "Prüfen Sie, ob es {value} ({key}) auf {node} gibt, oder verschieben Sie die Daten auf ein Storage.",
    unexamined:
      "{value} ließ sich nicht prüfen. Snapshots und Volumes, die die VM nicht nennt, bleiben zurück.",
  },
};
