import type { ProtectionText } from "./protection";

/** "Protect this VM", the section Protection, the recovery of a VM, and the first steps, in German. */
export const deProtection: ProtectionText = {
  marks: {
    waiting: "offen",
    running: "läuft",
    done: "erledigt",
    failed: "fehlgeschlagen",
    blocked: "nicht möglich",
  },
  protect: {
    title: (name) => `${name} absichern`,
    submit: "Absichern",
    again: "Erneut versuchen",
    parts: { replica: "Replikat", ha: "Hochverfügbarkeit", backup: "Sicherung" },
    texts: {
      replica: "Ein anderer Knoten hält einen aktuellen Stand der Disks.",
      ha: "Fällt der Knoten der VM aus, startet sie auf einem anderen.",
      backup: "Sicherungen holen frühere Stände zurück, auch nach einem Versehen oder Angriff.",
    },
    done: {
      replica: "Ein anderer Knoten hat ein Replikat.",
      ha: "HA verwaltet die VM.",
      backup: "Ein Job sichert die VM.",
    },
    needless: "Die VM braucht kein Replikat, weil sie keine lokalen Disks hat.",
    restart: "Laufende Container neu starten, die das brauchen",
    restartText: (names) =>
      `${names}: Bis zum nächsten Start vergleicht sonst jeder Replikationslauf alle Volumes.`,
    waived: "Als nicht nötig markiert.",
    onboot: (names) => `Mit dem Knoten startet künftig: ${names}.`,
    obstacles: {
      template: () => "Eine Vorlage läuft nie.",
      offline: (node) => `${node} antwortet nicht.`,
      "no-snapshots": (storages) =>
        `Ein Replikat braucht Snapshots, und diese Storages haben keine: ${storages}. Verschieben Sie die Disks.`,
      "silent-storage": (storage) => `Das Storage ${storage} antwortet nicht.`,
      "job-storage": (storage) =>
        `Der Sicherungsjob schreibt auf ${storage}, das auf diesem Knoten keine Sicherungen aufnimmt.`,
      "job-failed": (job) =>
        `Die letzte Sicherung des Jobs ${job} ist fehlgeschlagen. Starten Sie ihn erneut.`,
      alone: () => "Dafür ist ein zweiter Knoten nötig.",
      "needs-replica": () => "HA braucht ein Replikat, weil die VM lokale Disks hat.",
      "no-storage": () => "Kein Storage dieses Knotens nimmt Sicherungen auf.",
      "ruled-out": (nodes) => `Eine strikte HA-Regel schließt diese Knoten aus: ${nodes}.`,
      "no-target": (storages) => `Kein anderer Knoten ist online und hat diese Storages: ${storages}.`,
      excluded: (disks) =>
        `Die Replikation lässt diese lokalen Disks aus: ${disks}. Nehmen Sie sie auf, oder verschieben Sie sie auf ein gemeinsames Storage.`,
      bound: (mounts) =>
        `Diese Bind-Mounts binden den Container an seinen Knoten: ${mounts}. Markieren Sie sie als gemeinsam, wenn jeder Knoten dieselben Dateien hat.`,
      "no-room-for-replica": (node) => `Das Replikat passt nicht auf ${node}.`,
      "no-room-for-backups": () => "Der Platz reicht nicht einmal für zwei Sicherungen.",
      unfit: (reason) => `Kein anderer Knoten könnte die VM starten: ${reason}.`,
    },
    open: (tab) => `${tab} öffnen`,
    noneLacks: "Das fehlt keinem dieser Gäste.",
    gets: (names) => `Für ${names}.`,
    spread: "auf die Knoten verteilen",
    bestHistory: "je Gast passend",
    bestStorage: "je Gast das sicherste",
    bestRetention: "so viele, wie Platz haben",
    offsite: "Auch an den externen Ort kopieren",
    incremental: "Inkrementell: wenn möglich nur die Änderungen speichern",
    retention: "Aufbewahren",
    retentions: {
      "keep-last=2": "letzte 2",
      "keep-last=3,keep-weekly=2": "letzte 3, 2 wöchentliche",
      "keep-last=3,keep-daily=7,keep-weekly=4": "letzte 3, 7 tägl., 4 wöchentl.",
      "keep-last=3,keep-daily=7,keep-weekly=4,keep-monthly=12": "letzte 3, 7 tägl., 4 wöchentl., 12 monatl.",
    },
    space: {
      full: (count, size) =>
        `Bei ${count} Ständen brauchen die Sicherungen für die heutigen Daten etwa ${size}.`,
      shared: (size) => `Die Sicherungen brauchen etwa ${size}, wenn sich täglich 1 % der Daten ändert.`,
      needed: (size) => `Nötig sind ${size}.`,
      free: (storage, size) => `Das Storage ${storage} hat Platz für ${size}.`,
      short: "Bewahren Sie weniger auf, oder wählen Sie ein anderes Storage.",
    },
    warnings: {
      "no-room-for-history": (node) =>
        `Der Job behält keine früheren Replikate, weil auf ${node} der Platz für die doppelte Datenmenge fehlt.`,
      "large-qcow2": (disks) =>
        `Der Job behält 3 statt 24 stündliche Replikate. Nach einem Umzug kann das Löschen aus einer großen qcow2-Disk (${disks}) den Gast sekundenlang anhalten. Mit einem Thin-Pool oder ZFS passiert das nicht.`,
      "target-offline": (node) =>
        `Der bisherige Job kopiert nach ${node}, und dieser Knoten ist offline. Der Job bleibt bestehen.`,
      "no-majority": (node) =>
        `Ohne ${node} haben die anderen Knoten kein Quorum, HA könnte also nichts starten. Fügen Sie erst einen Knoten oder ein QDevice hinzu.`,
      "same-storage": (storage) =>
        `Die Sicherungen liegen neben den Disks auf ${storage}. Ein Defekt kann beides zerstören, und ein volles Storage hält seine Gäste an.`,
      "offsite-barred": (storage) =>
        `Die Sicherungen gelangen nicht an den externen Ort, weil Sie auf diesem Knoten nicht auf ${storage} schreiben können.`,
      "offsite-tar": (storage) =>
        `Die Sicherungen gelangen nicht an den externen Ort, weil ${storage} von Containern nur inkrementelle Sicherungen annimmt.`,
      "same-node": (node) =>
        `Diese Sicherungen gehen zusammen mit ${node} verloren. Ein Dateiserver ist sicherer.`,
      "shorter-retention": (rules) =>
        `Der Job bewahrt weniger Sicherungen auf (${rules}). Die üblichen 14 haben keinen Platz.`,
      "no-room-for-restore": (node) =>
        `Die Sicherungen werden nicht getestet, weil auf ${node} neben den Disks der Platz für eine Wiederherstellung fehlt.`,
      "takes-restore-room": (node) =>
        `Dem größten Gast von ${node} fehlt dann der Platz für eine Wiederherstellung oder ihren Test.`,
      "full-by-kind": (storage) =>
        `Jede Sicherung ist eine Vollsicherung, weil ${storage} kein lokales Verzeichnis mit einem Ordner „dump“ ist. Legen Sie für inkrementelle Sicherungen ein restic-Storage an.`,
      "full-by-right": (privilege) =>
        `Jede Sicherung ist eine Vollsicherung, weil Ihnen für ein restic-Storage das Recht ${privilege} fehlt.`,
      "full-by-program": (nodes) =>
        `Jede Sicherung ist eine Vollsicherung, weil restic auf ${nodes} fehlt. Installieren Sie es zuerst.`,
      "full-by-name": (storage) =>
        `Jede Sicherung ist eine Vollsicherung, weil das Storage ${storage} deaktiviert ist oder woanders liegt.`,
    },
    note: (step) => {
      switch (step.kind) {
        case "eject":
          return `Die CD wird ausgeworfen, weil sie anderen Knoten fehlt: ${step.volumes.join(", ")}.`;
        case "enable-job":
          return `Der deaktivierte Job wird wieder aktiviert und überschreibt sein Replikat auf ${step.settings.target}.`;
        case "enable-ha":
          return `HA wird auf ${step.nodes.join(", ")} dauerhaft aktiviert.`;
        case "manage":
          return step.settings.state === "stopped" ? "Die VM bleibt aus, bis Sie sie starten." : "";
        case "add-storage":
          return `Das Storage ${step.settings.storage} wird angelegt. Sein Passwort liegt neben den Sicherungen, daher genügt zum Wiederherstellen die Platte eines Knotens.`;
        case "schedule": {
          const { schedule, "restore-test-days": days } = step.settings;
          const places =
            step.holders.length > 0 ? ` und legt jede Sicherung auf ${step.holders.join(" und ")} ab` : "";
          return `Ein Job läuft jede Nacht um ${schedule}${places}.${days ? ` Alle ${days} Tage testet er eine Sicherung.` : ""}`;
        }
        case "back-up":
          return "Eine Sicherung wird gleich erstellt.";
        case "test":
          return "Ein Test stellt sie wieder her und startet sie ohne Netzwerk.";
        default:
          return "";
      }
    },
    step: (step) => {
      switch (step.kind) {
        case "eject":
          return "CD auswerfen";
        case "add-job":
          return `Replikationsjob nach ${step.settings.target} anlegen`;
        case "enable-job":
          return `Replikationsjob nach ${step.settings.target} aktivieren`;
        case "replicate":
          return `Disks nach ${step.settings.target} kopieren`;
        case "enable-ha":
          return `HA auf ${step.nodes.join(", ")} aktivieren`;
        case "manage":
          return "VM in HA aufnehmen";
        case "onboot":
          return "Mit dem Knoten starten lassen";
        case "restart":
          return "Container neu starten";
        case "keep":
          return "Vorhandene Sicherungen dauerhaft behalten";
        case "add-storage":
          return `Storage ${step.settings.storage} anlegen`;
        case "schedule":
          return "Nächtliche Sicherung einrichten";
        case "back-up":
          return `Auf ${step.holders.join(" und ") || step.settings.storage} sichern`;
        case "test":
          return "Sicherung testen";
      }
    },
    failed: (reason) => `${reason}\nDie Schritte davor bleiben erledigt.`,
    stopped:
      "Sie haben den Task gestoppt. Die Schritte davor bleiben erledigt, und ein Replikationsjob kopiert weiter.",
    goesOn: "Der Task läuft weiter, wenn Sie dieses Fenster schließen.",
    log: "Protokoll zeigen",
    finished: "Alle Schritte sind erledigt.",
  },
  deleted: {
    title: "Sicherungen gelöschter VMs",
    newest: "Neueste Sicherung",
    count: "Sicherungen",
    restore: (vmid) => `VM ${vmid} wiederherstellen`,
    silent: (storages) => `Diese Storages antworten nicht, ihre Sicherungen fehlen hier: ${storages}`,
  },
  recover: {
    found: (node, time) => `${node} hat ein Replikat dieser VM, Stand ${time}.`,
    noCopy:
      "Kein erreichbarer Knoten hat ein Replikat dieser VM. Gibt es eine Sicherung, stellen Sie sie unter Storage wieder her.",
    fromCopy: (node) => `Aus dem Replikat auf ${node} starten`,
    notes: {
      present: "Das sind die aktuellen Disks der VM.",
      outdated:
        "Das Replikat entstand vor einem Failover, einer Wiederherstellung oder einem Wechsel der Disks.",
      foreign: "Das Replikat gehört zu einer früheren VM mit dieser ID.",
      orphaned: "Die VM gibt es nicht mehr.",
      undo: "Die Disks vor dem Zurückgehen. Sie bleiben einen Tag.",
      extra: "Der nächste Lauf ersetzt dieses Replikat.",
      "in-sync": "Das Replikat ist synchron. Ein Klon bekommt den Stand des letzten Laufs.",
      ahead: "Das Replikat war synchron. Wie lange nach diesem Zeitpunkt noch, ist unbekannt.",
      spare: "Es hat keine eigenen Daten und wird gelöscht, sobald der Knoten ein neues Replikat hat.",
      doubted: "Aufbewahrt, weil unklar ist, ob die aktuellen Disks davon abstammen.",
      differs:
        "Aufbewahrt, weil eine Prüfung einen Unterschied gefunden hat. Bei einem synchronen Job kann Swapping im Gast harmlose Unterschiede verursachen.",
      undone:
        "Die VM hat diese Disks benutzt, bevor der Cluster zu einer älteren Konfiguration zurückkehrte.",
      neglected: "Kein Job aktualisiert oder löscht dieses Replikat.",
    },
  },
  copies: {
    origins: {
      primary: "Die aktuellen Disks der VM",
      job: "Replikationsjob",
      "former-job": "Von einem früheren Job",
      "set-aside": "Aufbewahrt",
      failover: "Beim Failover zurückgeblieben",
      left: "Auf dem Knoten zurückgeblieben",
    },
    lacks: (disks) => `Ohne ${disks}.`,
    words: { clone: "Klonen", delete: "Löschen" },
    cloneTitle: (node) => `Replikat auf ${node} klonen`,
    cloneText: (time) =>
      `Die neue VM bekommt den Stand ${time} und kein Netzwerk. Die ursprüngliche VM und ihre Replikate ändern sich nicht.`,
    startClone: "Neue VM starten",
    deleteTitle: (node) => `Replikat auf ${node} löschen?`,
    deleteText: (time) => `Der Stand ${time} wird endgültig gelöscht. Die anderen Replikate bleiben.`,
    unreplicated: "Dieses Replikat kann Daten enthalten, die dem Gast fehlen.",
    last: "Das ist vielleicht alles, was von der VM übrig ist, denn die VM ist gelöscht oder ihre Disks sind nicht erreichbar.",
    force: "Trotzdem löschen",
  },
  shutdown: {
    open: "Cluster herunterfahren",
    title: (name) => `Cluster ${name} herunterfahren?`,
    text: "Die VMs fahren in umgekehrter Startreihenfolge herunter und werden noch einmal repliziert. Dann schalten sich die Knoten aus, und diese Seite antwortet nicht mehr.",
    afterwards:
      "Sie müssen die Knoten selbst wieder einschalten. Dann starten die VMs unter HA und die VMs, die beim Booten starten.",
    offline: (nodes) => `Diese Knoten sind offline und werden nicht heruntergefahren: ${nodes}.`,
  },
  first: {
    title: "Erste Schritte",
    hide: "Ausblenden",
    create: "Eine VM anlegen",
    wizard: "System wählen",
    backup: "VM sichern",
    protect: "VM absichern",
    notify: "Benachrichtigt werden",
    node: "Zweiten Server aufnehmen",
    texts: {
      create: "Wählen Sie ein System wie Debian, oder installieren Sie eines von einer ISO-Datei.",
      backup: "Ein Dialog richtet eine nächtliche Sicherung ein.",
      notify: "Probleme kommen aufs Handy, per ntfy, Telegram, Discord, Slack oder E-Mail.",
      node: "Mit mehreren Knoten können VMs umziehen und den Ausfall ihres Knotens überstehen.",
    },
  },
};
