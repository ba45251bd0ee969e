/** The sentences for the codes of errors, and the texts of their buttons, in German. */

import type { ErrorText } from "./errors";

export const deErrors: ErrorText = {
  unlock: "Entsperren",
  unlockText:
    "Entsperren Sie den Gast nur, wenn kein Task mehr an ihm arbeitet. Ein unterbrochener Task kann seine Arbeit halb fertig hinterlassen haben.",
  enable: "Storage aktivieren",
  endMaintenance: "Wartung beenden",
  confirm: "Bestätigen",
  done: "Erledigt. Sie können es jetzt erneut versuchen.",
  open: "{view} öffnen",
  sentences: {
    "invalid-parameters": "Einige Eingaben sind ungültig.",
    "parameter-missing": "Geben Sie einen Wert ein.",
    "too-small": "Geben Sie mindestens {minimum} ein.",
    "too-large": "Geben Sie höchstens {maximum} ein.",
    "wrong-form": "Das ist ungültig. Es sollte so aussehen: {example}",
    "target-unreachable":
      "Der Server des Ziels ist nicht erreichbar. Prüfen Sie seine Adresse und das Netzwerk des Knotens.",
    "target-refuses-login":
      "Der Server des Ziels lehnt die Anmeldung ab. Prüfen Sie das Passwort oder das Token.",
    "target-refuses-message":
      "Der Server des Ziels lehnt die Nachricht ab. Prüfen Sie die Einstellungen des Ziels.",
    "target-in-use": "Die Regel {matcher} sendet an {target}. Nehmen Sie das Ziel zuerst aus dieser Regel.",
    "no-sendmail":
      "Der Knoten hat keinen Mailserver. Fügen Sie ein anderes Ziel hinzu, etwa E-Mail oder ntfy.",
    "out-of-range": "Geben Sie eine Zahl von {minimum} bis {maximum} ein.",
    "not-a-port": "„{word}“ ist kein Port. Geben Sie eine Zahl bis 65535 oder einen Namen wie https ein.",
    "not-above": "Geben Sie mehr als {limit} ein.",
    "not-a-number": "Geben Sie eine Zahl ein, etwa 1,5.",
    "not-a-whole-number": "Geben Sie eine ganze Zahl ein, etwa 4.",
    "not-a-choice": "Wählen Sie einen dieser Werte: {choices}.",
    "too-short": "Geben Sie mindestens {minimum} Zeichen ein.",
    "too-long": "Geben Sie höchstens {maximum} Zeichen ein.",
    "invalid-name":
      "Dieser Name ist ungültig. Beginnen Sie mit einem Buchstaben. Erlaubt sind A bis Z, Ziffern und diese Zeichen: {signs}",
    "invalid-short-name":
      "Geben Sie 2 bis {maximum} Buchstaben von A bis Z und Ziffern ein. Beginnen Sie mit einem Buchstaben.",
    "invalid-variable": "„{name}“ ist keine Variable. Schreiben Sie NAME=WERT, eine pro Zeile.",
    "invalid-ssh-key":
      "Das ist kein öffentlicher SSH-Schlüssel. Geben Sie einen pro Zeile ein, etwa ssh-ed25519 AAAA…",
    "image-failed":
      "{guest} hat das andere Image, aber sein Programm ist abgestürzt. In seiner Übersicht können Sie zurückwechseln.",
    "invalid-schedule":
      "Dieser Zeitplan ist ungültig. Schreiben Sie zum Beispiel */15, 02:00 oder sat 02:00.",
    "name-reserved": "Namen, die mit {prefix} beginnen, sind reserviert. Wählen Sie einen anderen.",
    "name-taken": "Den Namen {name} gibt es schon. Wählen Sie einen anderen.",
    edited:
      "Jemand anderes hat diese Einstellungen inzwischen geändert, daher wurde nichts gespeichert. Prüfen Sie sie, und speichern Sie dann erneut.",
    "internal-error":
      "In Kvorum ist ein unerwarteter Fehler aufgetreten. Er steht als Vorfall {incident} im Journal des Knotens.",
    "login-failed":
      "Die Authentifizierung ist fehlgeschlagen. Prüfen Sie Ihre Eingaben, und versuchen Sie es erneut.",
    "session-expired": "Ihre Sitzung ist abgelaufen. Melden Sie sich neu an.",
    "wrong-one-time-password":
      "Das ist nicht der aktuelle Code der App. Prüfen Sie, ob die Uhren von Knoten und Telefon richtig gehen.",
    "privilege-missing":
      "Ihnen fehlt das Recht {privileges} auf {path}. Wenden Sie sich an einen Administrator.",
    "root-only": "Das darf nur root@pam.",
    "pool-not-empty": "Der Pool {pool} ist nicht leer. Entfernen Sie zuerst seine Mitglieder und Unterpools.",
    "no-quorum":
      "Zurzeit sind keine Änderungen möglich: Der Knoten hat kein Quorum oder kann die Konfiguration des Clusters nicht schreiben.",
    "outcome-unknown":
      "Es ist nicht bekannt, ob die Änderung wirksam wurde. Prüfen Sie das, bevor Sie es erneut versuchen.",
    "node-unreachable": "Knoten {node} antwortet nicht.",
    "node-offline": "Knoten {node} ist offline. Starten Sie ihn, oder wählen Sie einen anderen.",
    "no-wake-address":
      "Für {node} ist keine Netzwerkkarte zum Aufwecken eingetragen. Schalten Sie den Knoten von Hand ein.",
    "daemon-down":
      "Der Dienst pvedaemon des Knotens antwortet nicht. Falls er gerade neu startet, versuchen Sie es gleich noch einmal.",
    "package-missing": "Auf dem Knoten fehlt das Debian-Paket {package}. Installieren Sie es dort.",
    "file-reader-missing": "Knoten {node} braucht das Paket libguestfs, um die Dateien einer VM zu lesen.",
    "files-opening": "Die Dateien werden noch geöffnet. Versuchen Sie es gleich noch einmal.",
    "task-interrupted":
      "Der Task wurde unterbrochen, weil der Knoten oder sein Dienst pvedaemon neu gestartet ist.",
    "join-has-guests":
      "Dieser Knoten hat Gäste: {guests}. Wählen Sie „Gäste und Storages dieses Knotens behalten“, um sie mitzunehmen.",
    "join-guests-running":
      "Gast {vmids} läuft. Fahren Sie vor dem Beitritt alle Gäste dieses Knotens herunter.",
    "join-ids-taken":
      "Der Cluster verwendet schon IDs von Gästen dieses Knotens. Wählen Sie „Diesen Gästen freie IDs geben“.",
    "join-name-taken":
      "Im Cluster gibt es schon einen Knoten {node}. Benennen Sie diesen Knoten um, oder entfernen Sie den anderen aus dem Cluster.",
    "join-clocks-differ":
      "Die Uhren dieses Knotens und von {host} weichen um {seconds} s voneinander ab. Schalten Sie auf beiden die Zeitsynchronisation ein.",
    "join-unreachable":
      "Dieser Knoten erreicht {host} nicht. Prüfen Sie die Adresse, ob Kvorum dort läuft und ob die Firewall TCP-Port {port} erlaubt.",
    "join-wrong-password":
      "{host} lehnt das Passwort von root@pam ab. Geben Sie das Root-Passwort jenes Knotens ein.",
    "join-wrong-fingerprint":
      "{host} zeigt ein Zertifikat mit einem anderen Fingerabdruck: {fingerprint}. Prüfen Sie die Adresse, und kopieren Sie die Beitrittsinformationen dort erneut.",
    "join-token-invalid":
      "Das Token ist unbekannt, verbraucht oder abgelaufen. Erstellen Sie auf der Seite des Clusters ein neues.",
    "guest-id-taken": "Gast {vmid} gibt es schon auf {node}. Wählen Sie eine andere ID.",
    "guest-moved": "Gast {vmid} liegt jetzt auf Knoten {node}.",
    "guest-missing": "Es gibt keinen Gast {vmid}.",
    "guest-locked":
      "Gast {vmid} ist gesperrt ({lock}). Warten Sie, bis dieser Task beendet ist. Läuft kein Task mehr, entsperren Sie den Gast.",
    "guest-hibernated": "VM {vmid} ist im Ruhezustand. Setzen Sie sie zuerst fort.",
    "guest-busy": "Ein anderer Task arbeitet gerade an Gast {vmid}. Versuchen Sie es danach erneut.",
    "guest-running": "Gast {vmid} läuft. Fahren Sie ihn zuerst herunter.",
    "guest-already-running": "Gast {vmid} läuft bereits.",
    "guest-not-running": "Gast {vmid} läuft nicht.",
    "guest-protected":
      "Gast {vmid} und seine Festplatten lassen sich nicht löschen. Schalten Sie zuerst „Löschen verhindern“ in den Optionen des Gasts aus.",
    "guest-has-snapshots":
      "Mit Snapshots kann VM {vmid} keine Vorlage werden. Löschen Sie zuerst: {snapshots}.",
    "guest-has-clones":
      "Die Festplatte {clone} eines verknüpften Klons braucht die Vorlage {vmid}. Entfernen Sie zuerst die Klone.",
    "shutdown-timed-out":
      "Gast {vmid} ist nicht innerhalb von {seconds} s heruntergefahren. Sehen Sie in seiner Konsole nach, oder stoppen Sie ihn sofort.",
    "start-failed": "QEMU konnte VM {vmid} nicht starten. Der Grund steht im Protokoll des Tasks.",
    "agent-not-configured":
      "VM {vmid} läuft ohne Gast-Agent. Schalten Sie ihn in den Optionen ein, fahren Sie die VM herunter, und starten Sie sie wieder.",
    "no-serial-port":
      "VM {vmid} hat keine serielle Schnittstelle. Fügen Sie eine hinzu, fahren Sie die VM herunter, und starten Sie sie wieder.",
    "bridge-missing":
      "Auf dem Knoten gibt es keine Bridge {bridge}. Erstellen Sie sie, oder wählen Sie für die Netzwerkkarte des Gasts eine andere.",
    "drive-volume-missing":
      "Die Festplatte {drive} von Gast {vmid} fehlt: {volume}. Prüfen Sie den Storage, oder stellen Sie eine Sicherung wieder her.",
    "cd-missing":
      "Die CD {volume} im Laufwerk {drive} von VM {vmid} gibt es auf diesem Knoten nicht. Werfen Sie sie aus.",
    "snapshots-unsupported":
      "Die Festplatte {drive} von VM {vmid} kann in ihrem Format auf Storage {storage} keine Snapshots haben. Verschieben Sie sie unter Hardware im vorgeschlagenen Format, auf diesen Storage oder auf einen mit Snapshots.",
    "snapshot-needs-disk":
      "Der Snapshot {snapshot} braucht die Festplatte {drive} von VM {vmid} an ihrem Ort. Löschen Sie zuerst die Snapshots, oder behalten Sie das Original.",
    "image-unreachable":
      "Der Knoten konnte das Image {image} nicht herunterladen. Prüfen Sie seinen Internetzugang, oder tragen Sie in den Optionen des Clusters einen Proxy ein. Der nächste Versuch setzt den Download fort.",
    "image-not-signed":
      "Dem Image {image} fehlt die Signatur seines Herausgebers, daher wurde es nicht verwendet. Versuchen Sie es später erneut.",
    "image-unknown": "Die Registry hat kein Image {image}. Prüfen Sie den Namen und den Tag.",
    "image-other-architecture":
      "Das Image {image} passt nicht zu den Prozessoren dieses Knotens. Wählen Sie ein anderes Image oder einen anderen Tag.",
    "registry-wants-login":
      "Das Image {image} gibt es nicht, oder es verlangt eine Anmeldung. Prüfen Sie den Namen, oder laden Sie ein privates Image in einen Storage hoch.",
    "registry-limits-requests":
      "Die Registry von {image} hat zu viele Anfragen von dieser Adresse bekommen. Versuchen Sie es später erneut.",
    "application-failed":
      "Container {vmid} wurde erstellt, aber sein Programm ist abgestürzt. Den Grund nennt sein Log.",
    "local-cd":
      "VM {vmid} kann nicht migrieren, weil dem Ziel die CD {volume} fehlt. Werfen Sie sie aus, und versuchen Sie es erneut.",
    "local-device":
      "VM {vmid} kann nicht migrieren, weil sie ein Gerät ihres Knotens verwendet ({key}). Entfernen Sie das Gerät, oder fahren Sie die VM herunter.",
    "migration-failed":
      "{guest} wurde nicht migriert und bleibt auf {node}. Der Grund steht im Protokoll des Tasks.",
    "storage-missing":
      "Es gibt keinen Storage {storage}. Fügen Sie ihn hinzu, oder wählen Sie einen anderen.",
    "storage-disabled": "Storage {storage} ist deaktiviert.",
    "storage-not-on-node":
      "Storage {storage} ist auf {node} nicht verfügbar. Fügen Sie den Knoten in den Einstellungen des Storage hinzu.",
    "storage-unavailable":
      "Storage {storage} ist nicht verfügbar. Prüfen Sie seinen Server oder seinen Datenträger.",
    "storage-test-failed":
      "Der Test auf {node} ist fehlgeschlagen, daher wurde Storage {storage} nicht hinzugefügt: {reason}",
    "storage-untested": "Storage {storage} wurde ohne Test hinzugefügt, weil {node} ihn nicht verwendet.",
    "key-to-save":
      "Bewahren Sie eine Kopie von {file} außerhalb des Clusters auf. Ohne sie lässt sich keine Sicherung wiederherstellen.",
    "key-kept":
      "Der bisherige Schlüssel liegt jetzt in {file} und wird beim Wiederherstellen gefunden. Behalten Sie auch Ihre Kopie.",
    "content-not-allowed":
      "Storage {storage} erlaubt den Inhalt „{content}“ nicht. Erlauben Sie ihn in den Einstellungen des Storage, oder wählen Sie einen anderen.",
    "no-space":
      "Der freie Speicherplatz reicht nicht. Schaffen Sie Platz, oder wählen Sie einen anderen Storage.",
    "disk-exceeds-storage":
      "Die Festplatte hätte dann {size}, aber der ganze Storage {storage} hat nur {total}. Prüfen Sie die Einheit.",
    "memory-exceeds-node":
      "Mit {size} Arbeitsspeicher startet die VM nicht, denn Knoten {node} hat nur {total}. Geben Sie ihr weniger.",
    "minimum-above-memory": "Das Minimum darf nicht größer sein als der Arbeitsspeicher von {memory} MiB.",
    "reboot-would-fail":
      "VM {vmid} läuft weiter, denn sie könnte nicht wieder starten: {volume} fehlt. Nehmen Sie das Image unter Hardware aus dem Laufwerk.",
    "breaks-dependents": "Etwas, das davon abhängt, funktioniert nicht mehr.",
    "volume-missing": "{volume} ist nicht vorhanden.",
    "volume-needed":
      "{volume} kann nicht gelöscht werden, weil ein Gast, ein Replikat oder ein Task es noch braucht.",
    "volume-protected": "Die Sicherung {volume} ist angeheftet. Lösen Sie sie zuerst.",
    "file-exists":
      "{name} gibt es schon. Löschen Sie zuerst diese Datei, oder wählen Sie einen anderen Namen.",
    "checksum-mismatch":
      "Die Datei hat nicht die erwartete Prüfsumme. Prüfen Sie Prüfsumme und Verfahren, oder laden Sie die Datei erneut.",
    "ha-off": "HA ist auf keinem Knoten eingeschaltet.",
    "ha-disarmed":
      "HA ist deaktiviert (disarmed) und führt keine Aufträge aus. Aktivieren Sie es zuerst wieder.",
    "ha-manages-guest": "HA verwaltet {guest}. Nehmen Sie den Gast zuerst aus HA heraus.",
    "ha-gave-up":
      "HA hat {guest} nach einem Fehler aufgegeben. Die Ursache steht in den Tasks des Gasts. Deaktivieren Sie ihn danach in HA, und starten Sie ihn wieder.",
    "ha-needs-replica":
      "HA könnte {guest} nirgends sonst starten, weil kein anderer Knoten ein Replikat der Festplatten hat. Replizieren Sie den Gast, oder verschieben Sie die Festplatten auf einen gemeinsamen Storage.",
    "ha-cannot-manage": "HA kann {guest} so nicht verwalten. Der Grund steht in den Details.",
    "ha-cannot-move":
      "HA kann {guest} nicht nach {node} verschieben. Eine Regel verbietet es, oder etwas bindet den Gast an seinen Knoten.",
    "ha-group-in-use":
      "Die HA-Gruppe {group} hat noch Mitglieder: {resources}. Nehmen Sie diese zuerst aus der Gruppe.",
    "node-in-maintenance":
      "Knoten {node} ist in Wartung. Beenden Sie die Wartung, oder wählen Sie einen anderen Knoten.",
    "replication-exists": "Ein Job repliziert {guest} bereits nach {node}.",
    "nothing-to-replicate":
      "VM {vmid} hat keine Festplatte zum Replizieren. Ihre Festplatten liegen auf gemeinsamen Storages, sind von der Replikation ausgenommen oder gehören einer anderen VM.",
    "replication-unsupported":
      "Storage {storage} kann keine Replikate aufnehmen, weil er keine Snapshots hat. Verschieben Sie die Festplatten der VM auf einen anderen Storage.",
    "guest-has-replication": "{guest} hat den Replikationsjob {job}. Entfernen Sie zuerst den Job.",
    "last-copy":
      "Das Replikat von Job {job} ist vielleicht alles, was von VM {vmid} übrig ist, und wurde daher nicht entfernt. Stellen Sie zuerst die VM wieder her.",
    "backup-failed":
      "Die Sicherung von VM {vmids} ist fehlgeschlagen. Der Grund steht im Protokoll des Tasks.",
    "ha-no-other-node":
      "{guest} darf auf keinem anderen Knoten laufen. HA startet den Gast deshalb nur auf {node} neu.",
    "ha-replica-pending":
      "HA kann {guest} erst auf einem anderen Knoten starten, wenn ein Replikat vollständig ist.",
    "snapshot-job-leaves-out": "Der Snapshot-Job lässt {guest} aus. Den Grund nennt die Problemliste.",
    "sync-pending":
      "VM {vmid} ist noch nicht synchron; den Grund nennt ihr Tab „Replikation“. Bis dahin ist sie asynchron geschützt.",
    "sync-ended": "Bei einem Failover von VM {vmid} fehlt jetzt alles seit der letzten Replikation.",
    "sync-without-trim":
      "Solange VM {vmid} synchron ist, gibt ihr Trim keinen Platz frei. Wählen Sie im Job eine Zeit für Trim.",
    "ha-needs-third-vote":
      "Fällt einer der beiden Knoten aus, hat der andere kein Quorum, und HA startet keine VMs. Fügen Sie einen dritten Knoten oder ein QDevice hinzu.",
    "metric-server-untested":
      "Bei UDP gibt es keine Antwort. Der Test zeigt nur, dass {host} die Pakete nicht abgelehnt hat. Prüfen Sie auf dem Server, ob die Werte ankommen.",
    "metric-server-refused":
      "Der Metrikserver {server} wurde nicht gespeichert. Korrigieren Sie die Einstellungen, oder speichern Sie ihn deaktiviert. Grund: {reason}",
    "ha-immovable":
      "{guest} lässt sich im Betrieb nicht migrieren und bleibt bei einer Wartung auf dem Knoten. Grund: {reason}",
    "ha-stays-on-node": "{guest} bleibt auf {node}. Grund: {reason}",
    "ha-node-unfit": "HA kann {guest} nicht auf {node} starten. Grund: {reason}",
    "ha-node-uncertain": "Prüfen Sie, ob die anderen Knoten haben, was {guest} für {subject} braucht.",
    "ha-no-watchdog": "HA kann {node} nicht nutzen, weil dessen Watchdog nicht funktioniert.",
    "storage-has-guests":
      "Gäste haben Festplatten oder CDs auf {storage} und können sie ohne diesen Storage nicht nutzen.",
    "ha-stays-off": "Fällt {node} aus, kann {guest} auf keinem anderen Knoten starten. Grund: {reason}",
    "ha-no-room":
      "Fällt {node} aus, findet {guest} womöglich auf keinem anderen Knoten Platz. Grund: {reason}",
    "ha-leaves-behind":
      "Fällt {node} aus, startet {guest} ohne einen Teil der Konfiguration. Grund: {reason}",
    "ha-starts-when-armed":
      "HA ist deaktiviert (disarmed). {guest} startet erst, wenn Sie HA wieder aktivieren.",
    "node-not-shut-down": "Knoten {node} ist offline. Falls er noch läuft, fahren Sie ihn selbst herunter.",
    "third-vote-removed":
      "Es bleiben zwei Knoten ohne dritte Stimme. Fällt einer aus, sind keine Änderungen mehr möglich.",
    "image-not-refreshed":
      "Der Knoten konnte keine neuere Version von {image} laden und hat die vorhandene verwendet.",
    "change-pending": "Die Änderung von {keys} gilt ab dem nächsten Start.",
    "address-unknown":
      "VM {vmid} hat keine Adresse gezeigt. Sehen Sie in die Konsole, und prüfen Sie, ob die Bridge einen DHCP-Server erreicht.",
    "disk-not-backed-up":
      "Die Festplatte {drive} ({file}) liegt auf keinem Storage und fehlt daher in der Sicherung.",
    "old-connection": "Dafür ist eine neue Verbindung nötig. Versuchen Sie es erneut.",
    "firewall-cuts-access":
      "Nach dieser Änderung erreicht Ihre Adresse {address} Port {port} von {node} nicht mehr.",
    "firewall-on-trial":
      "Eine Firewall-Änderung von {user} wartet auf ihre Bestätigung. Versuchen Sie es in einer Minute erneut.",
    "firewall-trial-over":
      "Keine Änderung wartet auf eine Bestätigung. Vielleicht wurde sie schon zurückgenommen.",
    "port-forwarded":
      "{port} wird schon an Gast {vmid} weitergeleitet. Entfernen Sie diese Weiterleitung, oder wählen Sie einen anderen Port.",
    "port-of-nodes": "Die Knoten brauchen {port} selbst. Wählen Sie einen anderen Port.",
    "address-in-use": "Ein anderer Rechner hat die Adresse {address}. Wählen Sie eine freie.",
    "firewall-name-missing":
      "Es gibt keinen Alias und kein IP-Set {name}. Geben Sie eine Adresse ein, oder legen Sie den Namen zuerst an.",
    "firewall-not-empty": "{name} hat noch Einträge. Entfernen Sie diese zuerst.",
    "firewall-name-in-use": "{name} wird in {file} verwendet. Ändern Sie das zuerst.",
    "firewall-stays-off":
      "Die Firewall bleibt aus, weil der Fehler in Zeile {line} von {file} Sie aussperren könnte.",
    "firewall-too-many-rules":
      "Mit seinen Sicherheitsgruppen hätte der Gast {count} aktive Regeln, erlaubt sind {limit}. Fassen Sie Adressen in einem IP-Set zusammen, oder entfernen Sie Regeln.",
    "firewall-file-strict":
      "{file} hat einen Fehler in Zeile {line}. Beheben Sie ihn: Auf einem Knoten ohne frühere fehlerfreie Regeln kann er Verkehr sperren.",
    "forward-blocked": "Die Firewall sperrt die Weiterleitung von {port} an {guest}. {reason}",
    "firewall-file-broken":
      "{file} hat einen Fehler in Zeile {line}. Bis Sie ihn beheben, gelten die letzten fehlerfreien Regeln.",
    "ha-no-majority":
      "Fällt {node} aus, startet HA keine VMs, weil die übrigen Knoten keine Mehrheit haben. Grund: {reason}",
    "not-off-site":
      "Der Storage {storage} liegt auf den eigenen Knoten des Clusters. Wählen Sie einen neuen Namen, und geben Sie einen Server an.",
    "backup-damaged": "Die Sicherung ist beschädigt oder unvollständig. Wählen Sie eine andere.",
  },
  guestTypes: { qemu: "VM", lxc: "Container" },
  refusedValue: "Dieser Wert wird nicht angenommen. Den Grund nennen die Details.",
  parameters: {
    balloon: "Minimaler Arbeitsspeicher",
    bridge: "Netzwerk",
    comment: "Kommentar",
    cores: "Kerne",
    disk: "Festplatte",
    env: "Variablen",
    hostname: "Hostname",
    id: "ID",
    ide: "Laufwerk",
    image: "Image",
    ipconfig: "IP-Adresse",
    memory: "Arbeitsspeicher",
    mp: "Einhängepunkt",
    name: "Name",
    nameserver: "DNS-Server",
    net: "Netzwerkkarte",
    newid: "ID",
    node: "Knoten",
    ostemplate: "Vorlage",
    password: "Passwort",
    "confirmation-password": "Ihr Passwort",
    pool: "Pool",
    "prune-backups": "Aufbewahrung",
    rootfs: "Root-Volume",
    sata: "Laufwerk",
    schedule: "Zeitplan",
    scsi: "Festplatte",
    searchdomain: "DNS-Domain",
    size: "Größe",
    sshkeys: "SSH-Schlüssel",
    "ssh-public-keys": "SSH-Schlüssel",
    storage: "Storage",
    tags: "Tags",
    target: "Ziel",
    tokenid: "Name",
    userid: "Benutzer",
    username: "Benutzername",
    value: "Code",
    virtio: "Festplatte",
    vmid: "ID",
  },
  reasons: {
    "cluster-rule": "Ändern oder entfernen Sie Regel {pos} für alle Knoten.",
    "host-rule": "Ändern oder entfernen Sie Regel {pos} des Knotens {node}.",
    "guest-rule": "Ändern oder entfernen Sie Regel {pos} des Gasts.",
    "cluster-policy": "Gerouteter Verkehr ohne Regel ist gesperrt. Erlauben Sie den Port mit einer Regel.",
    "guest-policy": "Keine Regel des Gasts erlaubt seinen Port. Fügen Sie eine hinzu.",
    alone: "Kein anderer Knoten mit HA ist online.",
    rules: "Die HA-Regeln erlauben keinen anderen Knoten.",
    apart: "Eine Regel trennt sie von den Gästen dort.",
    memory: "Kein anderer Knoten hat genug freien Arbeitsspeicher.",
    replica: "Erst nach einer Replikation hat ein anderer Knoten alle ihre Festplatten.",
    "too-old": "Mit dem Replikat ginge mehr verloren, als HA erlaubt.",
    "not-replicated": "Die Replikation lässt {subject} aus.",
    storage: "Storage {subject} ist auf dem Zielknoten nicht verfügbar.",
    "foreign-volume": "{subject} gehört einem anderen Gast.",
    unused: "Die ausgehängte Festplatte {subject} wird nicht repliziert.",
    pending: "Die vorgemerkte Festplatte {subject} wird nicht repliziert.",
    snapshot: "Dem Replikat fehlt der Snapshot {subject}.",
    cd: "Dem Zielknoten fehlt die CD in {subject}.",
    snippet: "Dem Zielknoten fehlt die Datei für {subject}.",
    bridge: "Dem Zielknoten fehlt die Bridge für {subject}.",
    device: "{subject} ist ein Gerät ihres Knotens.",
    "device-path": "Dem Zielknoten fehlt das Gerät von {subject}.",
    mapping: "Der Zielknoten kann die Zuordnung für {subject} nicht nutzen.",
    path: "{subject} ist ein Pfad auf ihrem Knoten.",
    accelerator: "Der Zielknoten hat kein KVM.",
    processor: "Der Prozessor des Zielknotens passt nicht zu ihrem CPU-Typ.",
  },
};
