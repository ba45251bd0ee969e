import type { Shape } from "./en";
import type { enNode } from "./enNode";

export const deNode: Shape<typeof enNode> = {
  power: {
    needsRoot: "Kvorum läuft hier ohne root und kann diesen Rechner weder neu starten noch herunterfahren.",
    names: {
      maintenance: "Wartung",
      endMaintenance: "Wartung beenden",
      reboot: "Neu starten",
      shutdown: "Herunterfahren",
      sleep: "Schlafen legen",
      leaveOff: "Absichtlich aus",
      wake: "Wecken",
    },
    titles: {
      maintenance: (node) => `Wartung von ${node} beginnen?`,
      endMaintenance: (node) => `Wartung von ${node} beenden?`,
      reboot: (node) => `Knoten ${node} neu starten?`,
      shutdown: (node) => `Knoten ${node} herunterfahren?`,
      sleep: (node) => `Knoten ${node} schlafen legen?`,
      leaveOff: (node) => `Ist ${node} absichtlich aus?`,
      wake: (node) => `Knoten ${node} wecken?`,
    },
    texts: {
      maintenance:
        "HA verschiebt seine laufenden Gäste auf andere Knoten und lässt sie dort, bis Sie die Wartung beenden.",
      endMaintenance: "HA holt die Gäste zurück, die es verschoben hat. Container starten dabei neu.",
      reboot: "Nach dem Neustart startet der Knoten die Gäste, die mit ihm starten sollen.",
      shutdown: "Der Knoten gilt dann als absichtlich aus, bis Sie ihn wieder einschalten.",
      sleep: "Der Knoten schaltet sich aus und löst währenddessen keinen Alarm aus.",
      leaveOff:
        "Der Knoten löst dann keinen Alarm aus, bis er wieder eingeschaltet ist. HA übernimmt seine Gäste trotzdem.",
      wake: "Das sendet ein Wake-on-LAN-Paket. Der Knoten bleibt dann an, bis Sie ihn wieder schlafen legen.",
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
    moveFirst: {
      qemu: "Zuerst die VMs verschieben. Sie laufen dabei weiter.",
      lxc: "Zuerst die Container verschieben. Sie starten dabei neu.",
    },
    waitsForMoves: "Die Gäste ziehen um. Wenn Sie diesen Dialog schließen, bleibt der Knoten an.",
    notMoved: "Nicht alle Gäste sind umgezogen, daher bleibt der Knoten an. Den Grund nennt das Protokoll.",
    goesTo: (guest, node) => `${guest} nach ${node}`,
    withDisks: (guest, node) => `${guest} nach ${node} (die Festplatten werden kopiert)`,
    noReturn: "Sie kehren nicht von selbst zurück.",
    onlyMove: "Gäste verschieben",
    immovable: "Diese Gäste können nicht umziehen",
    noTarget: "Kein anderer Knoten ist verfügbar.",
    noRoom: "Kein anderer Knoten hat genug freien Arbeitsspeicher.",
  },
  sleep: {
    wakes: "Nach Zeitplan aufwachen, um Replikate und Sicherungen nachzuholen",
    timesHint: "Zum Beispiel 03:00 oder sun 03:00. Wählen Sie eine Zeit nach dem Beginn Ihrer Sicherungen.",
    card: "Netzwerkkarte zum Wecken (MAC-Adresse)",
    cardHint: (node) =>
      `${node} findet weder eine Uhr noch eine Karte zum Wecken. Schalten Sie Wake-on-LAN in der Firmware ein, und nennen Sie die Karte.`,
    test: "Zuerst das Aufwachen testen",
    testHint:
      "Der Knoten schläft zweimal zwei Minuten: einmal für seine Uhr, einmal für Wake-on-LAN. Weckt ihn keins von beiden, müssen Sie ihn von Hand einschalten.",
    secondVote: (other) => `${other} eine zweite Stimme geben`,
    secondVoteHint: (node) => `Nur so arbeitet der Cluster ohne ${node} weiter.`,
    notes: "Solange der Knoten aus ist",
    planned: "planmäßig aus",
    sentences: {
      joining: (node) => `${node} tritt dem Cluster bei.`,
      rebooting: (node) => `${node} startet neu.`,
      off: (node) => `${node} ist absichtlich aus.`,
      asleep: (node) => `${node} schläft.`,
      returning: (node) => `${node} ist zurück und startet seine Dienste.`,
    },
    until: (node, time) => `${node} schläft bis ${time}.`,
    remarks: {
      "guests-run":
        "Auf {node} läuft noch {guests}. Verschieben Sie die Gäste, oder fahren Sie sie herunter.",
      "sync-target":
        "{node} ist Ziel einer synchronen Replikation ({jobs}). Stellen Sie sie auf asynchron um.",
      "shell-open": "Auf {node} ist eine Shell geöffnet. Schließen Sie sie zuerst.",
      "task-runs": "Auf {node} läuft ein Task. Warten Sie auf sein Ende, oder stoppen Sie ihn.",
      busy: "{node} installiert Pakete, oder ein anderer Knoten liest dort Sicherungen. Versuchen Sie es später.",
      "nodes-lost": "Der Cluster braucht {node}, solange ihm {nodes} fehlt.",
      "no-quorum": "Ohne {node} haben die anderen Knoten kein Quorum.",
      "no-failover":
        "Es gibt kein automatisches Failover. Fällt {other} aus, schalten Sie {node} ein und retten die Gäste dort. Festplatten und Einstellungen haben dann den Stand des letzten Aufwachens.",
      "quorum-waits": "Fällt ein weiterer Knoten aus, fehlt das Quorum, bis {node} gestartet ist.",
      resets:
        "Fällt ein weiterer Knoten aus, fehlt das Quorum, bis {node} gestartet ist. Inzwischen pausiert jeder Knoten seine HA-Gäste oder wird zurückgesetzt, wenn er das nicht kann.",
      "replica-age":
        "HA nutzt ein Replikat auf {node} nur, wenn Sie ein Höchstalter festgelegt haben, das es einhält.",
      "clock-fails":
        "Die Uhr von {node} weckt ihn nicht. Er bleibt also aus, wenn kein anderer Knoten ihn mehr wecken kann.",
      "packet-fails":
        "Wake-on-LAN weckt {node} nicht. Er bleibt also bis zu seiner Zeit aus, auch bei „Wecken“, bei einem Update und nach dem Ausfall eines anderen Knotens.",
      "guests-stay": "Solange {node} aus ist, lässt sich {guests} weder starten noch sichern.",
    },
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
