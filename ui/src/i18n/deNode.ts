import type { Shape } from "./en";
import type { enNode } from "./enNode";

export const deNode: Shape<typeof enNode> = {
  power: {
    names: {
      maintenance: "Wartung",
      endMaintenance: "Wartung beenden",
      reboot: "Neu starten",
      shutdown: "Herunterfahren",
    },
    titles: {
      maintenance: (node) => `Wartung von ${node} beginnen?`,
      endMaintenance: (node) => `Wartung von ${node} beenden?`,
      reboot: (node) => `Knoten ${node} neu starten?`,
      shutdown: (node) => `Knoten ${node} herunterfahren?`,
    },
    texts: {
      maintenance:
        "HA verschiebt seine laufenden Gäste auf andere Knoten und lässt sie dort, bis Sie die Wartung beenden.",
      endMaintenance: "HA holt die Gäste zurück, die es verschoben hat. Container starten dabei neu.",
      reboot: "Nach dem Neustart startet der Knoten die Gäste, die mit ihm starten sollen.",
      shutdown: "Diese Seite kann den Knoten nicht wieder einschalten.",
    },
    begin: "Wartung beginnen",
    local: "Dieser Knoten liefert die Seite aus, daher verliert sie ihre Verbindung.",
    quorumStays: "Die anderen Knoten behalten das Quorum.",
    quorumEnds: (node) =>
      `Ohne ${node} verliert der Cluster das Quorum, und es sind keine Änderungen möglich.`,
    othersRun: "Die Gäste auf den anderen Knoten laufen weiter.",
    shutDown: "Gäste, die stoppen",
    moves: "Gäste, die umziehen",
    restarts: "Container, die anderswo neu starten",
    stays: "Gäste, die bleiben",
    alsoMove: {
      qemu: "Auch die VMs ohne HA verschieben. Sie laufen dabei weiter.",
      lxc: "Auch die Container ohne HA verschieben. Sie starten dabei neu.",
    },
    goesTo: (guest, node) => `${guest} nach ${node}`,
    withDisks: (guest, node) => `${guest} nach ${node} (die Festplatten werden kopiert)`,
    noReturn: "Sie kehren nicht von selbst zurück.",
    onlyMove: "Gäste verschieben",
    immovable: "Diese Gäste können nicht umziehen",
    noTarget: "Kein anderer Knoten ist verfügbar.",
    noRoom: "Kein anderer Knoten hat genug freien Arbeitsspeicher.",
  },
  graphs: {
    lastDay: "Letzter Tag",
    cpuDay: "CPU, letzter Tag",
    dayPeak: (share: string) => `Letzter Tag: höchstens ${share}`,
    shared: "gemeinsam",
    title: "Auslastung",
    period: "Zeitraum",
    periods: { hour: "Stunde", day: "Tag", week: "Woche", month: "Monat", year: "Jahr" },
    empty: "In diesem Zeitraum wurde nichts gemessen. Der Knoten zeichnet jede Minute einen Wert auf.",
    titles: {
      cpu: "CPU",
      memory: "Arbeitsspeicher",
      network: "Netzwerk",
      disks: "Festplatten",
      root: "Systemfestplatte",
      space: "Platz",
    },
    lines: {
      cpu: "Last",
      iowait: "I/O-Wartezeit",
      mem: "belegt",
      memused: "belegt",
      rootused: "belegt",
      used: "belegt",
      netin: "empfangen",
      netout: "gesendet",
      diskread: "gelesen",
      diskwrite: "geschrieben",
    },
  },
};
