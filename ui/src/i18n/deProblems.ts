import type { Shape } from "./en";
import type { enProblems } from "./enProblems";

export const deProblems: Shape<typeof enProblems> = {
  problems: {
    title: "Probleme",
    none: "Alles in Ordnung",
    readOnly: "Nur lesen: Der Cluster hat kein Quorum",
    unknown: "Ob alles in Ordnung ist, ist nicht bekannt",
    count: (count) => (count === 1 ? "1 Problem zu beheben" : `${count} Probleme zu beheben`),
    severities: { error: "Fehler", warning: "Warnung", notice: "Hinweis" },
    check: "Erneut prüfen",
    show: "Ansehen",
    log: "Protokoll öffnen",
    showAll: (count) => `Alle ${count} anzeigen`,
    affected: (nodes) => `Betroffen: ${nodes}.`,
    onlyKnown: "Keine neuen Probleme",
    likewise: (subjects) => `Ebenso: ${subjects}.`,
    entries: (count) => `Alle ${count} Einträge`,
    noReplica: (guests, node) => `Ohne aktuelles Replikat, bis ${node} zurück ist: ${guests}.`,
    risksData: "Daten in Gefahr",
    know: "Ist bekannt",
    unknow: "Zurücknehmen",
    known: (count) => (count === 1 ? "1 bekanntes Problem" : `${count} bekannte Probleme`),
    knownBy: (user, time) =>
      `Bekannt seit ${time}${user && ` (${user})`}. Wird es schlimmer, erscheint es wieder.`,
    bridge: "Bridge erstellen",
    closeOpenings: {
      name: "Alle schließen",
      title: "Diese Einstellungen schließen?",
      text: "Die Firewall filtert dann die genannten Karten und Knoten nach ihren Regeln, genannte Realms prüfen das Zertifikat ihres Servers, und genannte Jobs schreiben komprimierte Dateien mit Prüfsummen. Was Sie von dieser Seite aussperren oder ein Netz trennen würde, bleibt offen.",
    },
    bridgeAsk: (node) => `Bridge auf ${node} erstellen?`,
    bridgeText:
      "Die Bridge übernimmt die Adressen der Netzwerkkarte. Verliert der Knoten dadurch seine Verbindungen, stellt er die alte Konfiguration selbst wieder her.",
    disable: "Storage deaktivieren",
    disableAsk: (storage) => `Storage ${storage} deaktivieren?`,
    disableText:
      "Kein Knoten verwendet den Storage mehr, und Gäste mit Festplatten darauf starten nicht. Die Daten bleiben. Unter Storage aktivieren Sie ihn wieder.",
    tryAgain: "Erneut versuchen",
    details: "Einzelheiten",
    original: "Genaue Ursache (englisch)",
    advice: (count) => (count === 1 ? "1 Hinweis" : `${count} Hinweise`),
    armHa: "HA wieder aktivieren",
    failOver: (node, loss) =>
      `Auf ${node} neu starten, ${loss ? `bis zu ${loss} verlieren` : "Gespeichertes bleibt"}`,
    failOverAsk: (vmid, node) => `Gast ${vmid} aus dem Replikat auf ${node} neu starten?`,
    failOverWithout: (disks) => `Festplatten ohne Replikation bleiben zurück: ${disks}.`,
    failOverText:
      "Der Gast wird sofort ausgeschaltet und startet aus dem Replikat. Alte Festplatten mit neueren Daten bleiben erhalten.",
  },
  problemTexts: {
    "read-only":
      "Knoten {node} kann nichts ändern und keine Gäste starten.|Die Ansicht Cluster zeigt, welche Knoten fehlen.",
    "store-down":
      "pve-cluster antwortet auf {node} nicht. Diese Liste kann veraltet sein.|Prüfen Sie „systemctl status pve-cluster“ auf {node}, und starten Sie den Dienst neu.",
    "files-set-aside":
      "Die Knoten haben getrennt weitergearbeitet, und die Einstellungen des Clusters haben die von {node} ersetzt. Der Knoten hat seine Festplatten und eine Kopie seiner Einstellungen behalten.|Sie liegen auf {node} in {folder}. Wenn nichts fehlt, löschen Sie den Ordner; dann verschwindet dieser Eintrag.",
    "files-set-aside/guests":
      "Der Cluster hat ohne {node} weitergearbeitet, und ihm fehlen diese Gäste des Knotens: {guests}. Ihre Festplatten und Einstellungen hat der Knoten behalten.|Wenn Sie die Gäste nicht brauchen, löschen Sie {folder}. Um sie zurückzuholen, führen Sie in der Shell von {node} aus: {command}",
    "files-set-aside/id-taken":
      "Der Cluster hat ohne {node} weitergearbeitet und die IDs dieser Gäste des Knotens neu vergeben: {guests}. Ihre Festplatten hat der Knoten behalten: {disks}.|Importieren Sie die Festplatten auf {node} in neue Gäste. Die Einstellungen liegen in {folder}. Löschen Sie danach den Ordner; dann verschwindet dieser Eintrag.",
    "settings-key-unsaved":
      "Ein verlorener Cluster lässt sich nur mit der aktuellen Schlüsseldatei wiederherstellen.|Laden Sie sie herunter, und bewahren Sie sie außerhalb des Clusters auf.",
    "settings-paused":
      "Seit der Wiederherstellung des Clusters ruhen HA, Replikation, Autostart und das Löschen alter Sicherungen.|Prüfen Sie die Gäste, und geben Sie den Cluster dann frei.",
    "settings-waiting":
      "Diese Knoten und Gäste fehlen seit der Wiederherstellung des Clusters: {names}.|Nehmen Sie die Knoten auf und wiederholen Sie die Wiederherstellung, oder geben Sie sie auf.",
    "settings-without-job":
      "Kein Job dünnt diese Sicherungen der Cluster-Einstellungen auf Storage {storage} aus: {name}.|Sobald Sie sie nicht mehr brauchen, führen Sie auf {node} 'pvecm settings delete ARCHIVE --storage {storage}' aus.",
    "settings-ready":
      "Alle Knoten und Gäste sind zurück, aber die Jobs und HA-Einträge der letzten warten noch.|Geben Sie sie frei.",
    "move-unconfirmed":
      "Die Gäste, die von {old} auf Knoten {node} umgezogen sind ({count}), sind noch gesperrt. Ihre Jobs und HA sind aus.|Stellen Sie sicher, dass der alte Server sie nicht mehr betreibt. Führen Sie dann auf {node} „pvenode move-in confirm“ aus.",
    "guest-disk-failed":
      "Eine Festplatte von {guest} ist ausgefallen.|Reparieren Sie den Storage, oder starten Sie den Gast aus dem Replikat auf {node} neu.",
    "guest-disk-errors":
      "Eine Festplatte von {guest} ist ausgefallen.|Prüfen Sie den Storage und Ihre Backups.",
    "container-writes-lost":
      "{guest} hat vielleicht die zuletzt geschriebenen Daten verloren.|Prüfen Sie den Storage und die neuesten Dateien. Der Eintrag endet nach einem Tag.",
    "guest-io-error":
      "{guest} ist nach einem E/A-Fehler pausiert.|Prüfen Sie, ob der Storage voll oder ausgefallen ist. Setzen Sie den Gast danach fort.",
    "guest-crashed":
      "{guest} ist abgestürzt.|Starten Sie den Gast. Soll er aus bleiben, stoppen Sie ihn. Einzelheiten stehen im Cluster-Log.",
    "guest-crashed/killed":
      "{guest} ist abgestürzt: Der Prozess wurde hart beendet, vielleicht vom Kernel wegen Speichermangels.|Starten Sie den Gast. Soll er aus bleiben, stoppen Sie ihn. Einzelheiten stehen im Cluster-Log.",
    "guest-crashed/signal":
      "{guest} ist abgestürzt: Signal {number} hat den Prozess beendet.|Starten Sie den Gast. Soll er aus bleiben, stoppen Sie ihn. Einzelheiten stehen im Cluster-Log.",
    "guest-crashed/exit":
      "{guest} ist abgestürzt: Der Prozess endete mit Status {number}.|Starten Sie den Gast. Soll er aus bleiben, stoppen Sie ihn. Einzelheiten stehen im Cluster-Log, die Ausgabe eines Containers in seinem Log.",
    "guest-crashed/updated":
      "{guest} ist abgestürzt: Sein Prozess endete mit Status {number}.|Liegt es am letzten Update, wechseln Sie in seiner Übersicht zum vorherigen Image zurück. Der Reiter Log zeigt seine Ausgabe.",
    "guest-crashed/reboot-failed":
      "{guest} ist abgestürzt: Der Neustart ist fehlgeschlagen.|Starten Sie den Gast. Soll er aus bleiben, stoppen Sie ihn. Einzelheiten stehen im Cluster-Log.",
    "guest-left-off":
      "{guest} lief, als {node} ausfiel, und ist noch aus.|Starten Sie den Gast. Soll er aus bleiben, stoppen Sie ihn. Mit der Option „Mit dem Knoten starten“ startet er von selbst.",
    "guest-catching-up":
      "{guest} wartet nach dem Ausfall von {awaits} auf den Start.|Das erledigt sich von selbst.",
    "guest-cannot-start":
      "{guest} kann nicht starten.|Stellen Sie das Fehlende bereit, oder ändern Sie die Einstellung des Gasts.",
    "mapping-unusable":
      "Das Mapping {mapping} funktioniert auf Knoten {node} nicht.|Prüfen Sie das Gerät und den Eintrag unter Einstellungen → Mappings.",
    "device-unavailable":
      "{guest} kann mit {key} nicht starten.|Prüfen Sie das Gerät, oder entfernen Sie es aus der VM.",
    "device-missing":
      "{guest} läuft ohne {key}.|Schließen Sie das Gerät an, oder entfernen Sie es aus der VM. Die VM bekommt es, sobald es frei ist.",
    "device-not-returned":
      "Ein PCI-Gerät der gestoppten {guest} ist noch nicht an Knoten {node} zurückgegeben.|Kvorum versucht es weiter. Bleibt das Gerät weg, starten Sie den Knoten neu.",
    "update-failed":
      "Die letzte Installation von Updates auf Knoten {node} ist fehlgeschlagen.|Lesen Sie das Log ihres Tasks, beheben Sie die Ursache, und installieren Sie die Updates erneut.",
    "update-refresh-failing":
      "Knoten {node} kann seit {days} Tagen nicht nach Updates suchen.|Prüfen Sie die Paketquellen des Knotens und die Verbindung zu ihnen, und suchen Sie erneut.",
    "update-proxmox-repository":
      "Knoten {node} hat eine Paketquelle von Proxmox in {files}. Ohne ihren Schlüssel scheitert jede Suche nach Updates. Mit ihm ersetzen Updates Pakete von Debian.|Entfernen Sie die Einträge von Proxmox aus {files}, und suchen Sie erneut nach Updates.",
    "update-needs-reboot":
      "Knoten {node} braucht nach einem Update einen Neustart.|Migrieren Sie seine VMs auf andere Knoten, und starten Sie {node} neu.",
    "update-kernel-incomplete":
      "Knoten {node} ist nicht bereit für einen Neustart.|Vervollständigen oder entfernen Sie diesen Kernel, bevor {node} neu startet.",
    "update-old-qemu":
      "QEMU wurde auf Knoten {node} aktualisiert. VMs mit der alten Version: {count}.|Migrieren Sie diese VMs, oder starten Sie sie neu. Der Tab „Updates“ des Knotens nennt sie.",
    "disk-failing":
      "Datenträger {disk} von Knoten {node} meldet seinen baldigen Ausfall.|Prüfen Sie Ihre Backups, und tauschen Sie den Datenträger aus.",
    "disk-silent":
      "Datenträger {disk} von Knoten {node} antwortet nicht.|Prüfen Sie Ihre Backups, und tauschen Sie den Datenträger aus.",
    "disk-damaged":
      "Datenträger {disk} von Knoten {node} zeigt Anzeichen eines Ausfalls: {signs}.|Prüfen Sie Ihre Backups, und tauschen Sie den Datenträger aus.",
    "disk-worn":
      "Datenträger {disk} von Knoten {node} hat {percent} % seiner Lebensdauer verbraucht.|Prüfen Sie Ihre Backups, und tauschen Sie den Datenträger aus.",
    "disk-health-unknown":
      "Knoten {node} kann den Zustand seiner Datenträger nicht lesen. Ein Defekt bleibt unbemerkt.|Führen Sie „apt install smartmontools“ auf {node} aus.",
    "disk-array-degraded":
      "Das RAID {array} von Knoten {node} hat einen Datenträger verloren.|Führen Sie „mdadm --detail {array}“ auf {node} aus, und ersetzen Sie den defekten oder fehlenden Datenträger.",
    "disk-array-rebuilding":
      "Das RAID {array} von Knoten {node} wird wiederhergestellt.|Entfernen Sie bis zum Ende keinen Datenträger. /proc/mdstat zeigt den Fortschritt.",
    "disk-btrfs-errors":
      "Das btrfs auf {device} von Knoten {node} hat einen fehlerhaften Datenträger: {signs}.|Führen Sie „btrfs device stats“ mit dem Einhängepunkt aus, und tauschen Sie den genannten Datenträger. Nach einem fehlerfreien Scrub beendet die Option --reset diesen Eintrag.",
    "disk-pool-data-lost":
      "Der ZFS-Pool {pool} auf Knoten {node} hat beschädigte Daten, die er nicht reparieren kann.|Führen Sie „zpool status -v {pool}“ auf {node} aus, und stellen Sie das Genannte aus einem Backup wieder her. Nach „zpool scrub {pool}“ verschwindet dieser Eintrag, manchmal erst nach dem zweiten Lauf.",
    "disk-pool-errors":
      "Ein Datenträger des ZFS-Pools {pool} auf Knoten {node} hatte Fehler.|Führen Sie „zpool status {pool}“ auf {node} aus, und prüfen oder tauschen Sie den genannten Datenträger. Führen Sie dann „zpool clear {pool}“ aus.",
    "file-system-read-only":
      "Das Dateisystem {path} von Knoten {node} lässt sich nicht mehr beschreiben.|Suchen Sie mit „journalctl -k“ auf {node} nach einem defekten Datenträger. Sichern Sie, was Sie brauchen. Prüfen Sie dann das Dateisystem, und hängen Sie es neu ein.",
    "bond-card-down":
      "Der Bond {bond} auf Knoten {node} hat keine Verbindung an {ports}.|Prüfen Sie Karte, Kabel und Switch von {ports}.",
    "disk-pool-degraded":
      "Der ZFS-Pool {pool} auf Knoten {node} ist {state}.|Führen Sie „zpool status {pool}“ auf {node} aus, und tauschen Sie den genannten Datenträger.",
    "node-away": "Knoten {node} startet neu.|Das erledigt sich von selbst.",
    "node-away/join": "Knoten {node} tritt dem Cluster bei.|Das erledigt sich von selbst.",
    "node-away/off":
      "Knoten {node} ist absichtlich aus.|Wenn Sie ihn jetzt brauchen, schalten Sie ihn ein, oder klicken Sie auf „Wecken“.",
    "node-away/sleep":
      "Knoten {node} schläft bis {time}.|Wenn Sie ihn jetzt brauchen, schalten Sie ihn ein, oder klicken Sie auf „Wecken“.",
    "node-offline": "Knoten {node} ist offline.|Starten Sie {node}, oder prüfen Sie sein Netzwerk.",
    "node-unstable":
      "Knoten {node} fällt immer wieder aus dem Cluster.|Prüfen Sie das Netzwerk von {node}, und sehen Sie im Journal nach, ob er neu startet.",
    "node-silent":
      "Knoten {node} ist online, meldet aber seine Probleme nicht.|Ist er gerade gestartet, warten Sie kurz. Sonst prüfen Sie dort „systemctl status pvedaemon pve-cluster“.",
    "versions-differ":
      "Einige Knoten haben eine ältere Version als Kvorum {version}: {nodes}.|Aktualisieren Sie diese Knoten nacheinander.",
    "corosync-unreachable":
      "Knoten {node} antwortet, nimmt aber nicht am Cluster teil.|Erlauben Sie die UDP-Ports 5405 bis 5412, und prüfen Sie dort „systemctl status corosync pve-cluster“.",
    "link-down":
      "Link {link} zwischen {node} und {peers} ist ausgefallen.|Prüfen Sie Kabel, Switch und Adressen, und ob die Firewall die UDP-Ports 5405 bis 5412 erlaubt.",
    "link-loss":
      "Link {link} zwischen {node} und {peers} verliert Pakete.|Prüfen Sie Kabel, Switch und Auslastung.",
    "link-slow":
      "Link {link} zwischen {node} und {peers} ist langsam.|Halten Sie Sicherungen und Migrationen aus diesem Netz heraus.",
    "link-name-unresolved":
      "Die Adresse „{name}“ von {node} in der corosync.conf wird nicht oder zu Loopback aufgelöst.|Tragen Sie sie auf jedem Knoten in /etc/hosts ein, bevor Corosync neu startet.",
    "api-port-closed":
      "Andere Knoten erreichen Port {port} von {node} ({address}) nicht.|Erlauben Sie TCP-Port {port} zwischen den Knoten, und prüfen Sie dort „systemctl status pveproxy“.",
    "migration-ports-closed":
      "Migration und Replikation nach {node} ({address}) scheitern an geschlossenen Ports.|Erlauben Sie die TCP-Ports {first} bis {last} zwischen den Knoten.",
    "migration-network-unusable":
      "Knoten {node} braucht im Netz {network} genau eine Adresse, hat aber {count}.|Ändern Sie seine Adressen oder die Cluster-Option „{option}“.",
    "no-kvm":
      "Die VMs auf {node} laufen ohne KVM, etwa zehnmal langsamer.|Aktivieren Sie die Virtualisierung in der Firmware des Servers oder auf seinem Host.",
    "guest-without-kvm":
      "{guest} wurde ohne KVM gestartet und läuft etwa zehnmal langsamer als möglich.|Starten Sie die VM neu.",
    "no-bridge":
      "Knoten {node} hat keine Bridge. Seine Gäste erreichen das Netzwerk nicht.|Erstellen Sie eine Bridge.",
    "no-bridge-advised":
      "Knoten {node} hat keine Bridge. Im WLAN ist keine möglich, und bei einer öffentlichen Adresse sperren die meisten Hoster fremde MAC-Adressen.|Ohne Bridge kommt eine VM ins Netz, ist aber nicht erreichbar. Container haben kein Netz. Erstellen Sie unter Netzwerke ein privates Netzwerk. Erlaubt ein Kabelnetz weitere MAC-Adressen, geht auch eine Bridge im Netzwerk des Knotens.",
    "bridge-loses-guests":
      "Der Befehl „ifreload“ kann auf {node} laufende Gäste von der Bridge {bridge} trennen.|Setzen Sie in /etc/network/interfaces für {bridge} die Zeile „{line}“.",
    "guest-bridge-missing":
      "{guest} verwendet die Bridge {bridge}, die es auf {node} nicht gibt.|Erstellen Sie die Bridge, oder geben Sie dem Gast eine andere.",
    "bridge-port-missing":
      "Die Bridge {bridge} auf {node} ist nicht mit ihrem Port {port} verbunden.|Prüfen Sie, ob „ip link“ {port} zeigt, und wenden Sie die Netzwerkkonfiguration erneut an.",
    "bridge-unplugged":
      "Die Bridge {bridge} auf {node} hat keinen Link auf {ports}. Ihre Gäste erreichen das Netzwerk nicht.|Prüfen Sie Kabel und Switch, oder geben Sie der Bridge einen anderen Port.",
    "network-unfit":
      "Das Netzwerk {network} hat auf {node} ein Problem.|Prüfen Sie die Einstellungen des Netzwerks und des Knotens.",
    "network-blocked":
      "Die iptables-Regeln auf {node} verwerfen die Pakete der Gäste an {networks}.|Solche Regeln stammen meist von Docker oder ufw. Führen Sie dort „{command}“ aus. Das lässt die Pakete der Gäste durch, auch nach einem Neustart.",
    "network-cut":
      "Die privaten Netzwerke auf {node} erreichen ihr Gateway auf {other} nicht.|Lassen Sie UDP-Port {port} zwischen den beiden Knoten durch, auch in der Firewall Ihres Anbieters.",
    "network-file-damaged":
      "Eine Datei der Gastnetzwerke ist beschädigt.|Korrigieren Sie die Datei, oder stellen Sie eine frühere Fassung wieder her.",
    "guest-network-unusable":
      "{guest} kann wegen eines Netzwerkproblems nicht starten.|Prüfen Sie das Netzwerk und die Netzwerkkarte des Gasts.",
    "forward-unusable":
      "Die Weiterleitung von Port {port} ist wirkungslos.|Korrigieren oder entfernen Sie die Weiterleitung.",
    "network-package-missing":
      "Ohne das Paket {package} fehlt {iface} nach dem nächsten Start von {node}.|Führen Sie dort „apt install {package}“ aus.",
    "no-watchdog":
      "Knoten {node} hat keinen nutzbaren Watchdog. VMs unter HA laufen dort nicht.|Laden Sie das Kernelmodul mit „modprobe softdog“, und überlassen Sie sein Gerät HA. „ha-manager watchdog-list“ zeigt die Geräte.",
    "cluster-too-large":
      "Der Cluster hat {count} Knoten, Kvorum unterstützt {supported}. Jeder weitere Knoten verlängert die Pause nach dem Ausfall eines Knotens.|Bilden Sie mit weiteren Knoten einen zweiten Cluster.",
    "heartbeat-port-closed":
      "Manche Heartbeats von HA kommen nur über Corosync an, nicht über den UDP-Port 5414. Ein Failover dauert länger, und ein Ausfall von Corosync kann Gäste pausieren oder Knoten zurücksetzen.|Lassen Sie den UDP-Port 5414 und IP-Fragmente zwischen allen Knoten zu.",
    "ha-cannot-pause":
      "Knoten {node} kann seine HA-Gäste nicht pausieren. Verliert er die Mehrheit, wird er mit allen Gästen zurückgesetzt.|Beheben Sie die Ursache, oder sorgen Sie dafür, dass nicht alle Links über denselben Switch laufen.",
    "ha-cannot-pause/link":
      "Knoten {node} kann seine HA-Gäste nicht pausieren. Verliert er die Mehrheit, wird er mit allen Gästen zurückgesetzt.|Beheben Sie die Ursache, oder geben Sie den Knoten einen zweiten Link, damit ein Switch neu starten darf.",
    "ha-paused":
      "HA hat auf Knoten {node} seit {time} Gäste pausiert ({guests}), weil der Knoten keine Mehrheit hat.|Prüfen Sie das Netzwerk und die anderen Knoten. Die Pause endet, sobald die Mehrheit zurück ist. Sind diese Knoten dauerhaft verloren, führen Sie auf {node} „pvecm adopt“ aus.",
    "reset-by-watchdog":
      "Der Watchdog von HA hat {node} zurückgesetzt ({time}), weil der Knoten den Kontakt zu den anderen verloren hatte und seine HA-Gäste nicht pausieren konnte.|Prüfen Sie, ob ein Switch oder Router neu gestartet ist. Solange der Knoten nicht pausieren kann, führen Sie vor geplanten Arbeiten am Netz „ha-manager crm-command disarm-ha freeze“ aus.",
    "reset-by-watchdog/link":
      "Der Watchdog von HA hat {node} zurückgesetzt ({time}), weil der Knoten den Kontakt zu den anderen verloren hatte und seine HA-Gäste nicht pausieren konnte.|Prüfen Sie, ob ein Switch oder Router neu gestartet ist. Ein direktes Kabel zwischen den Knoten hält als zweiter Link den Kontakt („pvecm link add 1 CIDR“). Solange der Knoten nicht pausieren kann, führen Sie vor geplanten Arbeiten am Netz „ha-manager crm-command disarm-ha freeze“ aus.",
    "slow-watchdog":
      "Fällt {node} aus, wartet HA {seconds} s, bevor es seine VMs anderswo startet.|Laden Sie das Kernelmodul mit „modprobe softdog“, und überlassen Sie sein Gerät HA. „ha-manager watchdog-list“ zeigt die Geräte.",
    "no-time-service":
      "Auf {node} läuft kein Zeitdienst, daher driftet die Uhr.|Führen Sie dort „apt install systemd-timesyncd“ und „timedatectl set-ntp true“ aus.",
    "clock-unsynchronised":
      "Die Uhr von {node} ist nicht synchron, obwohl {service} läuft.|Der Knoten muss einen Zeitserver erreichen (UDP-Port 123). Siehe „journalctl -u {service}“.",
    "clock-wrong":
      "Die Uhr von {node} weicht um {seconds} s von den anderen ab.|Führen Sie dort „timedatectl set-ntp true“ aus.",
    "clocks-differ":
      "Die Uhren von {node} und {peer} weichen um {seconds} s voneinander ab.|Führen Sie auf beiden „timedatectl set-ntp true“ aus.",
    "host-name-changed":
      "Knoten {node} heißt jetzt „{name}“ und findet nach einem Neustart seine Gäste nicht.|Führen Sie dort „hostnamectl set-hostname {node}“ aus. Zum Umbenennen dient „pvecm rename“.",
    "host-name-unresolved":
      "Der Name {node} wird nicht aufgelöst. In Zertifikat und Mails fehlt die Domain.|Tragen Sie dort „ADRESSE {node}.DOMAIN {node}“ in /etc/hosts ein.",
    "root-without-password":
      "Root hat auf {node} kein Passwort und kann sich dort nicht an der Weboberfläche anmelden.|Führen Sie auf {node} „pvenode setup“ oder „passwd root“ aus.",
    "card-not-pinned":
      "Eine weitere NVMe-Platte oder PCIe-Karte kann die Netzwerkkarte {name} von {node} umbenennen. Der Knoten verliert dann sein Netz.|Binden Sie den Namen an die Karte. Führen Sie auf {node} aus: {command}",
    "no-uefi-loader":
      "{node} bootet nur im Legacy-Modus, also nicht mehr, wenn die Firmware auf UEFI wechselt.|Führen Sie auf {node} „/usr/share/kvorum/add-uefi-loader“ aus.",
    "firmware-missing":
      "Auf {node} fehlt die Firmware für die Grafik- oder Netzwerkkarte.|Führen Sie auf {node} „{command}“ aus, und starten Sie den Knoten neu.",
    "system-in-common-group":
      "{node} bootet womöglich das falsche System oder gar nicht, solange die Platte eines anderen Servers angeschlossen ist, der vom Image installiert wurde.|Schließen Sie eine solche Platte nur im laufenden Betrieb an, und benennen Sie ihre Volume-Group vor einem Neustart um. Bestätigen Sie dann diesen Eintrag, oder installieren Sie {node} vom aktuellen Image neu.",
    "small-metadata-area":
      "Die Volume-Group kvorum auf {node} hat nur Platz für etwa 1.400 Disks und Snapshots.|Braucht {node} mehr, installieren Sie den Knoten vom aktuellen Image neu. Sonst bestätigen Sie diesen Eintrag: Ein anderer warnt, bevor der Platz ausgeht.",
    "host-name-ambiguous":
      "Der Name {node} zeigt auf keine Adresse des Knotens ({addresses}).|Tragen Sie in /etc/hosts die Adresse ein, unter der andere Knoten ihn erreichen sollen.",
    "storage-unavailable":
      "Storage {storage} ist nicht nutzbar.|Prüfen Sie Festplatte, Server und Einstellungen, oder deaktivieren Sie den Storage.",
    "storage-package-missing":
      "Für den Storage {storage} fehlt ein Paket: {packages}.|Führen Sie auf den betroffenen Knoten „apt install {packages}“ aus.",
    "entry-without-effect":
      "Ein Eintrag in {file} kann wegen Zeile {line} nicht wirken.|Korrigieren oder entfernen Sie den Eintrag in {file}.",
    "job-lacks-storage":
      "Sicherungsjob {job} kann nicht nach {storage} schreiben, weil kein Storage für Sicherungen so heißt.|Fügen Sie den Storage wieder hinzu, oder wählen Sie im Job einen anderen Ort.",
    "line-without-effect":
      "Zeile {line} in {file} wirkt nicht so, wie sie dasteht.|Korrigieren oder entfernen Sie die Zeile in {file}.",
    "storage-config-invalid":
      "Kein Storage ist nutzbar, weil die Konfiguration ungültig ist.|Korrigieren Sie /etc/pve/storage.cfg.",
    "file-system-filling":
      "Das Dateisystem {path} von Knoten {node} ist zu {percent} % voll. Es sind noch {free} MiB frei.|Schaffen Sie Platz, oder vergrößern Sie es. 'du -xh {path}' zeigt die Größe der Verzeichnisse. Mit voller Festplatte kann ein Knoten seine Konfiguration nicht ändern.",
    "file-system-inodes":
      "Das Dateisystem {path} von Knoten {node} hat {percent} % seiner Inodes belegt.|Löschen Sie unnötige Dateien. 'du -x --inodes {path}' zeigt, wie viele in jedem Verzeichnis liegen. Ohne freie Inodes lässt sich keine Datei anlegen.",
    "storage-not-shared":
      "Storage {storage} gilt als gemeinsam, aber {nodes} sehen darin verschiedene Dateien.|Hängen Sie dort auf allen Knoten dasselbe Dateisystem ein, oder schalten Sie beim Storage „Gemeinsam“ aus.",
    "storage-full":
      "Storage {storage} ist zu {percent} % voll.|Löschen Sie alte Sicherungen, Snapshots, Replikate oder ungenutzte Festplatten. Ist er voll, halten die Gäste an.",
    "container-volume-full":
      "Das Volume {key} von {guest} ist zu {percent} % voll.|Löschen Sie Dateien im Container, oder vergrößern Sie das Volume unter Ressourcen.",
    "container-storage-full":
      "{guest} ist pausiert, weil der Storage seines Volumes {volume} voll ist.|Schaffen Sie dort Platz. Der Container läuft dann von selbst weiter und hat nichts verloren.",
    "container-volume-errors":
      "Das Dateisystem auf dem Volume {volume} von {guest} hatte einen Fehler und ist jetzt schreibgeschützt.|Prüfen Sie, ob der Storage voll oder ausgefallen ist. Ein Neustart repariert danach das Dateisystem.",
    "container-volume-hangs":
      "Das Volume {volume} von {guest} antwortet nicht.|Prüfen Sie den Storage. Ein Stopp verwirft, was der Container noch nicht geschrieben hat.",
    "container-volumes-lost":
      "{guest} hat seine Volumes verloren.|Prüfen Sie den Storage, und stoppen Sie dann den Container. Ist er schon aus, führen Sie 'pct unmount {vmid}' aus.",
    "snapshot-job-synchronous":
      "Snapshot-Job {job} lässt {guest} aus: Jeder Snapshot würde die synchrone Replikation unterbrechen.|Nehmen Sie die VM aus dem Job, und lassen Sie stattdessen ihr Replikat den Verlauf aufbewahren.",
    "snapshot-job-unsupported":
      "Snapshot-Job {job} lässt {guest} aus: Die Festplatte {drive} unterstützt keine Snapshots.|Wandeln Sie die Festplatte in qcow2 um, oder verschieben Sie sie auf LVM-thin oder ZFS. Oder nehmen Sie den Gast aus dem Job.",
    "snapshot-job-passed-disk":
      "Snapshot-Job {job} lässt {guest} aus: Die Festplatte {drive} ist eine LUN oder ein Gerät des Knotens.|Schließen Sie die Festplatte von Sicherungen aus, dann lassen auch Snapshots sie aus. Oder nehmen Sie den Gast aus dem Job.",
    "snapshot-job-large-disks":
      "Snapshot-Job {job} lässt {guest} aus: Mit mehr als {limit} GiB an qcow2-Festplatten stünde der Gast jedes Mal sekundenlang still.|Verschieben Sie die Festplatten auf LVM-thin oder ZFS. Oder nehmen Sie den Gast aus dem Job, und sichern Sie ihn stündlich auf einen restic-Storage.",
    "snapshot-job-no-space":
      "Snapshot-Job {job} lässt {guest} aus: Storage {storage} ist zu mindestens {limit} % voll.|Schaffen Sie dort Platz, oder lassen Sie den Job weniger Snapshots aufbewahren.",
    "snapshot-job-waiting":
      "Snapshot-Job {job} lässt {guest} aus: Der Gast ist seit einem Tag beschäftigt oder gesperrt.|Prüfen Sie seine Tasks. Läuft keiner, entsperren Sie ihn.",
    "snapshot-job-failed":
      "Snapshot-Job {job} ist bei {guest} fehlgeschlagen.|Beheben Sie die Ursache. Der Job versucht es beim nächsten Lauf erneut.",
    "backup-failed":
      "Die letzte Sicherung von {guest} ist fehlgeschlagen.|Beheben Sie die Ursache, und sichern Sie den Gast erneut.",
    "backup-overdue":
      "{guest} hat trotz Sicherungsjob keine aktuelle Sicherung.|Sichern Sie die VM jetzt, und prüfen Sie, ob ihr Knoten zur Zeit des Jobs läuft.",
    "backup-test-failed":
      "Die neueste Sicherung von {guest} hat den Restore-Test nicht bestanden.|Sichern Sie die VM erneut, und testen Sie die neue Sicherung.",
    "protection-gap":
      "{guest} ist seit über einem Tag nur lückenhaft gegen den Ausfall eines Knotens geschützt.|Richten Sie den Schutz ein, oder markieren Sie in der Übersicht des Gastes, was er nicht braucht.",
    "protection-gap/backup":
      "Die Sicherung von {guest} hat seit über einem Tag eine Lücke.|Richten Sie den Schutz ein, oder markieren Sie in der Übersicht des Gastes, was er nicht braucht.",
    "backup-missing":
      "Von {guest} ist trotz Sicherungsjob keine Sicherung mehr vorhanden.|Sichern Sie die VM jetzt, und klären Sie, was ihre Sicherungen entfernt hat.",
    "backup-test-failed/damaged":
      "Die neueste Sicherung von {guest} ist beschädigt.|Sichern Sie den Gast erneut. Einen restic-Storage reparieren Sie vorher.",
    "backup-failed/job":
      "Job {job} konnte {guest} nicht sichern.|Beheben Sie die Ursache, und führen Sie den Job erneut aus.",
    "backup-overdue/job":
      "Job {job} hat keine aktuelle Sicherung von {guest}.|Führen Sie den Job jetzt aus, und prüfen Sie, ob der Knoten zur Zeit des Jobs läuft.",
    "backup-test-failed/job":
      "Die neueste Sicherung von {guest} aus Job {job} hat den Restore-Test nicht bestanden.|Führen Sie den Job erneut aus, und testen Sie die neue Sicherung.",
    "backup-missing/job":
      "Job {job} hat keine Sicherung von {guest} mehr.|Führen Sie den Job jetzt aus, und klären Sie, was seine Sicherungen entfernt hat.",
    "backup-package-missing":
      "Dem Sicherungsjob {job} fehlt das Paket lzop.|Führen Sie „apt install lzop“ aus, oder stellen Sie den Job auf zstd um.",
    "cluster-update-stopped":
      "Das Update des Clusters wurde angehalten.|Beheben Sie die Ursache, und setzen Sie das Update fort, oder brechen Sie es ab.",
    "cluster-update-paused":
      "Das Update des Clusters ist pausiert.|Setzen Sie es fort, oder brechen Sie es ab.",
    "cluster-update-unreadable":
      "Die Datei /etc/pve/cluster-update.json ist beschädigt oder stammt von einer neueren Version.|Verwenden Sie einen Knoten mit der neuesten Version von Kvorum, oder löschen Sie die Datei.",
    "node-returning": "Knoten {node} ist zurück und holt auf.|Das erledigt sich von selbst.",
    "backup-from-future":
      "Knoten {node} hat Sicherungen mit einem Datum in der Zukunft: {name}.|Prüfen Sie Uhren und Zeitzonen der Knoten. Stimmen sie jetzt, können Sie diese Sicherungen behalten oder löschen.",
    "backup-unreadable":
      "Knoten {node} kann nicht alle Angaben zu diesen Sicherungen lesen; sie werden deshalb nicht ausgedünnt: {name}.|Prüfen Sie Disk oder Server des Storages, und führen Sie bei restic „pvesm repair STORAGE“ aus. Testen Sie dann diese Sicherungen. Heften Sie an, was Sie brauchen, und löschen Sie den Rest.",
    "backup-space-not-freed":
      "Knoten {node} kann den Platz gelöschter Sicherungen auf Storage „{storage}“ wiederholt nicht freigeben.|Den Grund nennt das Log des letzten Sicherungsjobs. Bei Schäden führen Sie aus: pvesm repair {storage}",
    "volumes-join-backups":
      "Die nächsten Sicherungen auf Knoten {node} enthalten auch diese Volumes von Containern: {name}.|Prüfen Sie, ob die Storages der Sicherungen genug Platz haben. Unter Ressourcen des Containers können Sie ein Volume ausschließen.",
    "backups-without-job":
      "Kein Job dünnt diese Sicherungen auf Knoten {node} aus: {name}.|Löschen Sie sie, sobald Sie sie nicht mehr brauchen, oder heften Sie sie an.",
    "backup-catching-up": "Knoten {awaits} erhält die verpassten Backups.|Das erledigt sich von selbst.",
    "replica-catching-up":
      "Das Replikat von {guest} auf {target} holt auf, {percent} %.|Das erledigt sich von selbst.",
    "replica-stalled":
      "Das Replikat von {guest} auf {target} hängt bei {percent} %.|Lesen Sie das Log des Jobs, und prüfen Sie Storage und Netzwerk von {target}.",
    "ha-off": "HA läuft nicht auf {nodes} und kann dort keine Gäste starten.|Aktivieren Sie HA dort.",
    "ha-ignored":
      "Seit der Rettung des Clusters ignoriert HA {guest}; es gibt also kein Failover.|Setzen Sie den HA-Zustand auf „{state}“, sobald die fehlenden Knoten zurück oder entfernt sind.",
    "left-open":
      "Ein Upgrade oder Umzug hat diese Einstellungen offen gelassen, damit nichts abgeschnitten wird: {settings}.|Schließen Sie sie, wenn Sie sie nicht offen brauchen.",
    "ha-disarmed":
      "HA ist deaktiviert. Fällt ein Knoten aus, werden seine Gäste nicht neu gestartet.|Aktivieren Sie HA wieder, wenn Ihre Arbeiten beendet sind.",
    "ha-error/start": "{guest} konnte nicht starten.|Beheben Sie zuerst die Ursache.",
    "ha-error":
      "HA hat {guest} nach einem Fehler aufgegeben.|Beheben Sie die Ursache. Fordern Sie dann „deaktiviert“ an, und danach „gestartet“.",
    "ha-waiting":
      "{guest} ist nicht verfügbar: HA kann den Gast nicht von Knoten {node} übernehmen.|Starten Sie {node} wieder, oder lesen Sie in der Ansicht HA, worauf der Gast wartet.",
    "ha-unprotected":
      "Fällt Knoten {node} aus, kann HA {guest} auf keinem anderen Knoten starten.|Sorgen Sie dafür, dass ein anderer Knoten alles hat, was der Gast zum Start braucht.",
    "ha-replica-age":
      "{guest} wird zu selten repliziert, um die Altersgrenze von HA einzuhalten.|Verkürzen Sie den Zeitplan des Jobs, oder erhöhen Sie die Grenze.",
    "ha-no-room":
      "Fällt Knoten {node} aus, hat kein anderer Knoten genug Arbeitsspeicher für {guest}.|Schaffen Sie auf einem anderen Knoten Arbeitsspeicher, oder lockern Sie die Regeln der VM.",
    "former-certificate":
      "Knoten {node} zeigt noch sein Zertifikat von vor dem Beitritt. Programme, die der CA des Clusters vertrauen, lehnen es ab.|Öffnen Sie die Oberfläche dieses Knotens, und wechseln Sie in der Ansicht Cluster zum Zertifikat des Clusters.",
    "pci-boot-outdated":
      "Die initramfs von Knoten {node} kennt die PCI-Geräte seiner VMs nicht in ihrem heutigen Stand.|Führen Sie dort „update-initramfs -u -k all“ aus, und beheben Sie den Fehler. Kvorum versucht es stündlich erneut.",
    "ha-immovable":
      "{guest} kann nicht migrieren und bleibt bei einer Wartung auf Knoten {node}.|Lösen Sie, was den Gast an seinen Knoten bindet, oder fahren Sie ihn für die Wartung herunter.",
    "firewall-unconfirmed":
      "Die Knoten werden nicht gefiltert, obwohl cluster.fw das einschaltet: Niemand hat diese Regeln bestätigt.|Prüfen Sie die Regeln, und schalten Sie die Firewall dann ein oder aus.",
    "firewall-outdated":
      "Knoten {node} behält die letzte fehlerfreie Fassung von {files}. Spätere Änderungen wirken nicht.|Korrigieren Sie die Zeile, die der Eintrag der Datei in dieser Liste nennt.",
    "firewall-strict":
      "Knoten {node} hat keine fehlerfreie Fassung von {files}. Eine unlesbare Regel kann daher allen Verkehr sperren, der sie erreicht, außer dem des Clusters und dem Verwaltungszugang.|Korrigieren Sie die Zeile, die der Eintrag der Datei in dieser Liste nennt.",
    "firewall-no-interface":
      "Knoten {node} hat keine Schnittstelle {names}. Seine Firewall-Regeln dafür treffen nie zu.|Korrigieren Sie die Regeln, falls die Schnittstelle nicht später entsteht.",
    "firewall-stopped":
      "Die Firewall ist auf Knoten {node} gestoppt. Der Knoten und seine Gäste werden nicht gefiltert.|Führen Sie auf {node} 'pve-firewall start' aus.",
    "firewall-not-loaded":
      "Knoten {node} kann die neuesten Firewall-Regeln nicht laden und behält die bisherigen.|'pve-firewall compile' auf {node} zeigt die Regeln. Der Knoten versucht es von selbst erneut.",
    "firewall-guest-blocked":
      "Gast {vmid} hat kein Netzwerk, weil Knoten {node} seine Firewall-Regeln nicht laden kann.|Ändern oder entfernen Sie Regeln des Gasts.",
    "firewall-guest-outdated":
      "Gast {vmid} behält seine bisherigen Firewall-Regeln, weil Knoten {node} die neuesten nicht laden kann.|Ändern oder entfernen Sie Regeln des Gasts.",
    "firewall-dhcp":
      "Gast {vmid} erhält auf {cards} keine Adresse, weil seine Firewall DHCP sperrt.|Erlauben Sie DHCP in den Optionen seiner Firewall.",
    "firewall-kernel":
      "Gast {vmid} läuft ungefiltert, weil der Kernel von Knoten {node} auf einer Bridge keine Verbindungen verfolgen kann.|Starten Sie {node} mit Debians Kernel, oder verschieben Sie den Gast auf einen anderen Knoten.",
    "ha-no-majority":
      "Fällt Knoten {node} aus, fehlt den anderen die Mehrheit: HA startet nichts, und die Knoten pausieren ihre HA-Gäste oder werden zurückgesetzt.|Starten Sie die fehlenden Knoten, HA-Dienste oder das QDevice, oder richten Sie ein QDevice ein.",
    "replication-failed":
      "Die Replikation von {guest} nach {target} ist fehlgeschlagen.|Beheben Sie die Ursache. Der Job versucht es dann von selbst erneut.",
    "replica-differed":
      "Eine Prüfung hat Unterschiede zwischen {guest} und dem Replikat auf {target} gefunden: {disks}.|Prüfen Sie die Storages beider Knoten. Der Job bewahrt das abweichende Replikat auf und erstellt dann ein korrektes.",
    "replica-not-verified":
      "Das Replikat von {guest} auf {target} lässt sich nicht prüfen.|Beheben Sie die Ursache, und führen Sie 'pvesr verify {job}' aus.",
    "replica-outdated":
      "{guest} hat auf {target} kein aktuelles Replikat.|Starten Sie den Job {job} jetzt, und lesen Sie sein Protokoll.",
    "replica-not-in-sync":
      "{guest} ist mit ihrem Replikat auf {target} nicht synchron.|So lange würde ein Failover Daten verlieren. Das Replikat holt auf, sobald die Ursache behoben ist.",
    "replica-not-removed":
      "Knoten {target} kann das Replikat des Jobs {job} nicht entfernen.|Beheben Sie die Ursache. Der Knoten versucht es dann von selbst erneut.",
    "replica-kept":
      "{guest} fehlen möglicherweise Daten, die ein aufbewahrtes Replikat auf {target} hat.|Die Zeitleiste nennt den Grund. Prüfen Sie einen Klon dieses Replikats. Setzen Sie den Gast dann darauf zurück, oder löschen Sie es.",
    "replica-kept-space":
      "Storage {storage} auf {node} ist fast voll und enthält aufbewahrte Replikate von Gästen: {copies}.|Löschen Sie nicht mehr benötigte Replikate in der Zeitleiste des jeweiligen Gasts.",
    "replicas-without-guest":
      "Knoten {node} bewahrt Replikate von Gästen auf, die es nicht mehr gibt. Sie laufen nie ab: {copies}.|Löschen Sie nicht mehr benötigte Replikate in der Shell eines Knotens. Der Befehl steht im Handbuch.",
    "replica-thinned":
      "Das Replikat von {guest} behält weniger Stände, weil der Platz auf {target} knapp wurde. Der neueste und der älteste bleiben.|Prüfen Sie, ob der Gast so viel schreiben soll. Schaffen Sie dann Platz, oder bewahren Sie weniger auf.",
    "replica-unannounced":
      "HA kann das Replikat von {guest} nicht verwenden, weil {target} mehr Replikate hat, als er melden kann.|Replizieren Sie einige VMs stattdessen auf einen anderen Knoten.",
    "service-failed":
      "Der Dienst in {guest} besteht seine Prüfung seit einigen Minuten nicht.|Sehen Sie im Gast nach dem Dienst. Die Übersicht des Gastes zeigt das letzte Ergebnis.",
    "guest-file-system-full":
      "Das Dateisystem {path} in {guest} ist zu {percent} % voll.|Löschen Sie Dateien in der VM. Oder vergrößern Sie unter Hardware ihre Disk und danach das Dateisystem.",
    "heartbeat-fails":
      "Knoten {node} kann die URL des Heartbeats nicht aufrufen.|Prüfen Sie den Überwachungsdienst, oder legen Sie eine andere URL fest.",
    "notification-undelivered":
      "Benachrichtigungen an das Ziel {target} kommen nicht an.|Korrigieren oder deaktivieren Sie das Ziel. Ein Test versucht es sofort.",
    "certificate-renewal-failed":
      "Das Zertifikat der Weboberfläche von {node} gilt bis {day}, und seine Erneuerung ist fehlgeschlagen.|Beheben Sie die Ursache, und klicken Sie dann auf „Jetzt erneuern“.",
    "certificate-not-renewable":
      "Das Zertifikat der Weboberfläche von {node} gilt bis {day} und lässt sich nicht erneuern.|Korrigieren Sie das ACME-Konto, die Plugins oder die Domains des Knotens.",
    "certificate-damaged":
      "Die Datei pveproxy-ssl.pem von Knoten {node} ist kein Zertifikat.|Bestellen oder installieren Sie ein neues.",
    "certificate-expires":
      "Das Zertifikat der Weboberfläche von {node} gilt bis {day}, und Kvorum erneuert es nicht.|Installieren Sie ein neues, oder lassen Sie den Knoten seine Zertifikate per ACME beziehen.",
    "metric-server-failing":
      "Der Metrikserver {server} erhält keine Werte.|Prüfen Sie, ob der Server läuft, oder korrigieren oder deaktivieren Sie seinen Eintrag.",
    "notification-target-paused":
      "Das Benachrichtigungsziel {target} pausiert, weil sein Server die Anmeldung ablehnt.|Korrigieren Sie die Anmeldedaten. Stimmen sie, testen Sie das Ziel.",
    "backup-mail-undelivered":
      "Die Mails von Backups an „mailto“ kommen nicht an.|„pvecm notifications status“ nennt den Knoten. Reparieren Sie dessen Mailserver.",
    "notification-target-missing":
      "Niemand wird benachrichtigt, wenn ein Backup scheitert oder ein Knoten ausfällt.|Fügen Sie ein Ziel für Benachrichtigungen hinzu, etwa ntfy oder einen SMTP-Server.",
    "mail-package-missing":
      "Benachrichtigungen per Mail scheitern, weil /usr/sbin/sendmail fehlt.|Führen Sie „apt install postfix“ aus, oder verwenden Sie ein SMTP-Ziel.",
    "qdevice-lost":
      "Das QDevice {host} ist nicht verbunden. Fällt ein Knoten aus, fehlt dem Cluster diese Stimme.|Prüfen Sie, ob auf {host} corosync-qnetd läuft und TCP-Port 5403 erreichbar ist. Auf den betroffenen Knoten hilft „systemctl status corosync-qdevice“ weiter.",
    "qdevice-unused":
      "Seit „pvecm adopt“ hat Knoten {node} das Quorum mit geliehenen Stimmen und nutzt kein QDevice.|Starten Sie die fehlenden Knoten. Ist nur das QDevice zurück, nutzt {node} es nach dem nächsten Neustart.",
    "qdevice-package-missing":
      "Knoten {node} fehlt die Stimme des QDevice.|Führen Sie dort „apt install {packages}“ aus.",
    "bridge-without-vlans":
      "Die Bridge {bridge} auf {node} gibt keine VLANs an ihre Netzwerkkarte weiter. Gäste mit VLAN-Tag erreichen das Netzwerk nicht.|Tragen Sie die erlaubten VLANs (bridge_vids) ein; das braucht das Paket ifupdown2. Oder stoppen Sie diese Gäste, und schalten Sie „VLANs unterstützen“ aus.",
    "fence-agent-missing":
      "Auf {node} fehlt der Fence-Agent {agent}. Der Knoten kann {fenced} nicht ausschalten.|Führen Sie auf {node} „apt install fence-agents“ aus.",
    "fence-secret-readable":
      "Für das Fence-Gerät {device} steht ein Geheimnis in /etc/pve/ha/fence.cfg: {options}.|Verschieben Sie es mit „ha-manager fence-set {device}“ dorthin, wo nur root es lesen kann.",
    "smb-mount-unsafe":
      "Knoten {node} hat den Storage {storage} ohne {options} eingehängt. Seine VMs können den Schreibzugriff auf ihre Festplatten verlieren, und ein Failover verzögert sich.|Fahren Sie auf {node} alle VMs herunter, die den Storage nutzen, und starten Sie sie, sobald dieser Eintrag verschwunden ist. Entfernen Sie „brl“ aus den Optionen des Storage, falls es dort steht.",
    "backup-copy-failed":
      "Sicherungen des Knotens {node} fehlen an ihrem zweiten Ort.|Beheben Sie die Ursache, oder ändern Sie den Job. Der Knoten holt das dann selbst nach.",
    "backup-copy-failed/offsite":
      "Sicherungen des Knotens {node} fehlen an ihrem externen Ort.|Beheben Sie die Ursache, oder ändern Sie den Job. Der Knoten holt das dann selbst nach.",
    "backup-key-missing":
      "Der Storage {storage} hat verschlüsselte Backups, aber keinen Schlüssel. Seine neuen Backups sind deshalb nicht verschlüsselt.|Führen Sie „pvesm set {storage} --encryption-key FILE“ aus. Die Schlüssel, die dieser Cluster benutzt hat, liegen in /etc/pve/priv/storage/old-keys.",
    "sandbox-unavailable":
      "Knoten {node} liest Festplatten von Gästen und importierte Dateien ohne Sandbox.|Betreiben Sie Kvorum als root mit der Capability CAP_SYS_ADMIN, oder geben Sie ihm nur Dateien, denen Sie vertrauen.",
    "ceph-health":
      "Der Ceph-Cluster des Storage {storage} meldet {checks}.|Führen Sie auf einem Ceph-Server „ceph health detail“ aus. Mit „ceph health mute CODE“ nehmen Sie eine Warnung hin.",
    "ceph-pool-filling":
      "Der Ceph-Pool des Storage {storage} ist zu {percent} % voll; ein voller Pool hält seine VMs an.|Löschen Sie Snapshots, trimmen Sie die Festplatten der Gäste oder geben Sie dem Pool mehr Platz.",
    "ceph-key-shared":
      "Das QEMU jeder VM auf dem Storage {storage} hat einen Schlüssel, der alle Festplatten im Pool öffnet.|Damit jede Festplatte einen eigenen Schlüssel bekommt, geben Sie dem Storage einen Ceph-Benutzer, der Schlüssel anlegen darf.",
    "ceph-key-type":
      "Ceph legt keine Schlüssel vom Typ aes an. Deshalb haben diese VMs auf {node} den Schlüssel des Storage {storage}, mit all seinen Rechten in Ceph: {guests}.|Führen Sie auf einem Ceph-Server „ceph config set mon mon_auth_allow_insecure_key true“ aus. Migrieren Sie dann die VMs, oder fahren Sie sie herunter und starten Sie sie.",
    "lvm-metadata-filling":
      "Der Metadatenbereich der Volume Group {group} auf {node} ist zu {percent} % voll; ein voller nimmt keine Festplatten und Snapshots mehr auf.|Löschen Sie Snapshots, behalten Sie weniger frühere Replikate oder führen Sie auf {node} aus: {command}",
    "thin-pool-broken":
      "Der Thin-Pool {pool} auf {node} ist schreibgeschützt oder muss repariert werden.|Stoppen Sie seine VMs, deaktivieren Sie den Pool und führen Sie „lvconvert --repair {pool}“ aus.",
    "thin-pool-filling":
      "Der Thin-Pool {pool} auf {node} ist zu {percent} % voll.|Löschen Sie Snapshots, trimmen Sie die Festplatten der Gäste oder führen Sie auf {node} aus: {command}",
    "thin-pool-metadata":
      "Die Metadaten des Thin-Pools {pool} auf {node} sind zu {percent} % voll; bei 100 % schlagen Schreibzugriffe fehl.|Löschen Sie Snapshots, oder führen Sie auf {node} aus: {command}",
    "thin-pool-unzeroed":
      "Der Thin-Pool {pool} auf {node} kann einem Gast alte Daten anderer Gäste zeigen.|Führen Sie „lvchange --zero y {pool}“ aus. Bis dahin legt der Storage keine Festplatten an.",
    "nfs-mount-unsafe":
      "Knoten {node} hat den Storage {storage} mit {options} eingehängt. Ein zweiter Schreiber oder ein langsamer Server kann die Festplatten seiner VMs beschädigen.|Entfernen Sie nolock, local_lock, soft und softerr aus den Optionen des Storage. Fahren Sie dann auf {node} alle VMs herunter, die ihn nutzen, und starten Sie sie, sobald dieser Eintrag verschwunden ist.",
    "spice-package-missing":
      "{guest} kann nicht starten: Sie hat eine SPICE-Anzeige, aber QEMU auf {node} fehlt SPICE.|Führen Sie dort „apt install {packages}“ und „systemctl restart pvedaemon“ aus, oder stellen Sie die Anzeige der VM auf Standard-VGA um.",
    "check-failed":
      "Die Prüfung „{check}“ ist auf {node} fehlgeschlagen, daher kann diese Liste unvollständig sein.|Suchen Sie die Ursache dort mit „journalctl -u pvedaemon“.",
    "feature-failed":
      "Die Funktion „{feature}“ konnte auf {node} nicht starten und arbeitet dort nicht.|Suchen Sie die Ursache im Journal des Knotens, und starten Sie dann seinen Dienst pvedaemon neu.",
    "report-too-long":
      "Knoten {node} hat mehr Probleme, als er melden kann. Nicht aufgeführt: {count}.|Beheben Sie die aufgeführten Probleme des Knotens. Danach erscheinen die übrigen.",
    "guest-storage-unusable":
      "{guest} kann keine Festplatten öffnen, weil die Storage-Konfiguration ungültig ist.|Wenden Sie sich an den Administrator des Clusters. Falls der Gast läuft, stoppen Sie ihn bis dahin nicht.",
    "fence-agent-unusable":
      "Knoten {node} kann {fenced} mit dem Fence-Agent {agent} nicht ausschalten.|Prüfen Sie Adresse, Anmeldedaten und Optionen des Fence-Geräts.",
    "qemu-package-missing":
      "Knoten {node} kann keine VMs ausführen, weil QEMU fehlt oder nicht startet.|Führen Sie dort „apt install {packages}“ aus.",
    "without-root":
      "Knoten {node} läuft ohne root. Er hat daher keine Bridges, keine Container und keinen Cluster.|Um diese auszuprobieren, führen Sie „sudo make lab“ aus, oder installieren Sie Kvorums Paket auf einem Server.",
    "tpm-package-missing":
      "Knoten {node} hat VMs mit TPM, aber kein {packages}. Neue TPMs bekommen daher kein Zertifikat für die Attestierung.|Führen Sie dort „apt install {packages}“ aus.",
    "check-hangs":
      "Die Prüfung „{check}“ läuft auf {node} seit über {seconds} s, daher kann diese Liste unvollständig sein.|Suchen Sie die Festplatte oder den Server, auf den {node} wartet. Bleibt dieser Eintrag, führen Sie dort „systemctl restart pvedaemon“ aus.",
    "list-too-long":
      "Es gibt mehr Probleme, als diese Liste fasst. Nicht aufgeführt: {count}.|Beheben Sie die aufgeführten Probleme.",
    "guest-unchecked":
      "{guest} hat vielleicht Probleme, die sein Knoten {node} nicht meldet.|Bleibt dieser Eintrag, wenden Sie sich an den Administrator des Knotens.",
    "storage-unchecked":
      "Storage {storage} hat vielleicht Probleme, die einige Knoten nicht melden.|Bleibt dieser Eintrag, wenden Sie sich an den Administrator dieser Knoten.",
    "guest-unreachable":
      "{guest} lässt sich nicht verwalten: Sein Knoten {node} ist offline oder schreibgeschützt.|Wenden Sie sich an den Administrator des Knotens.",
    "read-only/no-quorum":
      "Knoten {node} hat kein Quorum. Er kann nichts ändern und keine Gäste starten.|Starten Sie die fehlenden Knoten, oder prüfen Sie das Netzwerk zu ihnen.",
    "no-kvm/not-nested":
      "Die VMs auf {node} laufen ohne KVM, etwa zehnmal langsamer.|Aktivieren Sie auf dem Host des Knotens die verschachtelte Virtualisierung.",
    "no-kvm/firmware":
      "Die VMs auf {node} laufen ohne KVM, etwa zehnmal langsamer.|Aktivieren Sie VT-x oder AMD-V (SVM) in der Firmware des Servers.",
    "no-kvm/pvm":
      "Die VMs auf {node} laufen ohne KVM, etwa zehnmal langsamer: /dev/kvm gehört zum Modul kvm_pvm.|Führen Sie „modprobe -r kvm_pvm“ aus, und laden Sie dann kvm_intel oder kvm_amd.",
    "no-kvm/permissions":
      "Die VMs auf {node} laufen ohne KVM, etwa zehnmal langsamer: Sie dürfen /dev/kvm nicht öffnen.|Führen Sie als root „chgrp kvm /dev/kvm“ und „chmod g+rw /dev/kvm“ aus.",
    "no-kvm/no-device":
      "Die VMs auf {node} laufen ohne KVM, etwa zehnmal langsamer: /dev/kvm fehlt, obwohl das Modul geladen ist.|Ist der Knoten ein Container, muss sein Host das Gerät durchreichen.",
    "no-kvm/no-module":
      "Die VMs auf {node} laufen ohne KVM, etwa zehnmal langsamer: Das Modul kvm_intel oder kvm_amd ist nicht geladen.|Laden Sie es mit „modprobe“, und prüfen Sie, ob /etc/modprobe.d oder die Kernel-Parameter es sperren.",
    "no-kvm/module-fails":
      "Die VMs auf {node} laufen ohne KVM, etwa zehnmal langsamer: Das Kernelmodul lässt sich nicht laden.|Lesen Sie „dmesg“, und prüfen Sie, ob die Virtualisierung in der Firmware aktiviert ist.",
    "no-kvm/test-hangs":
      "Die VMs auf {node} laufen ohne KVM, etwa zehnmal langsamer: KVM konnte keine Test-VM starten.|Lesen Sie „dmesg“, und prüfen Sie die verschachtelte Virtualisierung des Hosts, falls der Knoten eine VM ist.",
    "no-kvm/test-fails":
      "Die VMs auf {node} laufen ohne KVM, etwa zehnmal langsamer: KVM konnte keine Test-VM starten.|Lesen Sie „dmesg“, und prüfen Sie die verschachtelte Virtualisierung des Hosts, falls der Knoten eine VM ist.",
    "notification-undelivered/target-unreachable":
      "Benachrichtigungen an das Ziel {target} kommen nicht an, weil sein Server nicht erreichbar ist.|Korrigieren oder deaktivieren Sie das Ziel. Ein Test versucht es sofort.",
    "notification-undelivered/target-refuses-message":
      "Der Server des Ziels {target} lehnt Benachrichtigungen ab.|Korrigieren oder deaktivieren Sie das Ziel. Ein Test versucht es sofort.",
    "notification-undelivered/no-sendmail":
      "Benachrichtigungen an das Ziel {target} kommen nicht an, weil /usr/sbin/sendmail fehlt.|Führen Sie „apt install postfix“ aus, oder verwenden Sie ein SMTP-Ziel.",
    "backup-mail-undelivered/no-sendmail":
      "Die Mails von Backups an „mailto“ kommen nicht an, weil /usr/sbin/sendmail fehlt.|Führen Sie „apt install postfix“ aus.",
    "ha-waiting/replica":
      "{guest} ist nicht verfügbar: Kein Knoten, der online ist, hat ein vollständiges Replikat.|Starten Sie {node} wieder, oder starten Sie den Gast in seiner Ansicht aus einem anderen Replikat.",
    "ha-waiting/too-old":
      "{guest} ist nicht verfügbar: Das Replikat ist älter, als HA es verwenden darf.|Starten Sie {node} wieder. Oder starten Sie den Gast in seiner Ansicht aus dem Replikat; die neueren Daten fehlen dann.",
    "ha-waiting/intact":
      "{guest} ist nicht verfügbar: {node} wurde heruntergefahren und hat neuere Daten als das Replikat.|Starten Sie {node} wieder. Oder starten Sie den Gast in seiner Ansicht aus dem Replikat; die neueren Daten fehlen dann.",
    "ha-waiting/fence-agent":
      "{guest} ist nicht verfügbar: Kein Fence-Agent hat {node} ausgeschaltet.|Schalten Sie {node} selbst aus, und bestätigen Sie das im Banner.",
    "ha-waiting/unprotected":
      "{guest} ist nicht verfügbar und läuft vielleicht noch auf {node}, weil kein Watchdog aktiv war.|Schalten Sie {node} selbst aus, und bestätigen Sie das im Banner.",
    "ha-unprotected/alone":
      "Fällt Knoten {node} aus, kann HA {guest} nicht starten: Kein anderer Knoten ist online und führt HA aus.|Starten Sie einen anderen Knoten oder dessen HA-Dienste.",
    "ha-unprotected/rules":
      "Fällt Knoten {node} aus, kann HA {guest} nicht starten: Ihre Regel erlaubt keinen anderen verfügbaren Knoten.|Lockern Sie die Regel, oder starten Sie einen ihrer Knoten.",
    "ha-unprotected/replica":
      "Fällt Knoten {node} aus, kann HA {guest} nicht starten: Kein anderer Knoten hat ein nutzbares Replikat.|Replizieren Sie die VM, oder prüfen Sie ihre Replikationsjobs.",
    "ha-waiting/rules":
      "{guest} ist nicht verfügbar: Die HA-Regeln erlauben keinen verfügbaren Knoten.|Lockern Sie die Regeln, oder starten Sie einen ihrer Knoten.",
    "ha-waiting/fit":
      "{guest} ist nicht verfügbar: Den anderen Knoten fehlt etwas, das der Gast zum Start braucht.|Stellen Sie das Fehlende bereit, oder starten Sie {node} wieder.",
    "ha-waiting/returning":
      "{guest} ist nicht verfügbar: HA wartet auf einen Knoten, der startet und neuere Daten haben könnte.|Das erledigt sich von selbst.",
    "ha-unprotected/too-old":
      "Fällt Knoten {node} aus, kann HA {guest} nicht starten: Das Replikat ist älter, als HA es verwenden darf.|Replizieren Sie den Gast öfter, oder erhöhen Sie die Altersgrenze.",
    "ha-unprotected/apart":
      "Fällt Knoten {node} aus, kann HA {guest} nicht starten: Eine Regel trennt den Gast von Gästen auf den anderen Knoten.|Lockern Sie die Regel, oder fügen Sie einen Knoten hinzu.",
    "read-only/planned":
      "Knoten {node} kann nichts ändern und keine Gäste starten, bis {awaits} da ist.|Das erledigt sich von selbst.",
    "read-only/new-vote":
      "Knoten {node} kann nichts ändern und keine Gäste starten, bis ein weiterer Knoten zurück ist.|Starten Sie die fehlenden Knoten. Die Ansicht Cluster nennt sie.",
  },
  problemReasons: {
    "network-name-taken":
      "Knoten {node} hat eine eigene Schnittstelle {network}.|Benennen Sie die Schnittstelle oder das Netzwerk um.",
    "network-lacks-bridge":
      "Auf {node} fehlt die Bridge {bridge}.|Legen Sie sie an, oder beschränken Sie die Zone {zone} auf andere Knoten.",
    "network-exposed":
      "Es würde unverschlüsselt durch das Internet laufen.|Verbinden Sie die Knoten mit WireGuard, und nennen Sie deren Adressen dort als 'peers' des Netzwerks.",
    "network-mtu":
      "{link} hat die MTU {mtu}, das Netzwerk braucht aber {needed}.|Erhöhen Sie die MTU von {link}, oder senken Sie die des Netzwerks.",
    "network-overlaps":
      "Der Bereich {range} überschneidet sich mit {other}, das der Knoten selbst braucht.|Wählen Sie einen anderen Bereich.",
    "network-lacks-dnsmasq":
      "Dem Knoten fehlt dnsmasq.|Führen Sie auf {node} „apt install dnsmasq-base“ aus.",
    "network-dns-taken":
      "Ein Programm belegt Port 53 auf allen Adressen.|Binden Sie dieses Programm an die eigenen Adressen von {node}.",
    "network-address-taken":
      "Die Adresse {address} gehört dem Knoten.|Geben Sie dem Netzwerk eine freie Adresse.",
    "network-address-outside":
      "Seine Adresse {address} liegt in keinem Netz des Knotens.|Wählen Sie eine freie Adresse neben denen der Knoten.",
    "network-no-route":
      "Der Knoten hat keine Default-Route, daher führt das NAT ins Leere.|Geben Sie {node} eine Default-Route.",
    "network-dnsmasq-fails":
      "Der Dienst dnsmasq startet nicht.|Suchen Sie die Ursache mit „journalctl -u {unit}“.",
    "network-not-set-up":
      "Es lässt sich nicht einrichten.|Suchen Sie die Ursache auf {node} mit „journalctl -u pvedaemon“.",
    "network-withdrawn":
      "Das Netzwerk {network} gilt nicht mehr.|Wenden Sie die Netzwerke an, oder legen Sie es neu an.",
    "network-not-on-node":
      "Auf {node} fehlt das Netzwerk {network}.|Nehmen Sie den Knoten in die Zone {zone} auf.",
    "network-not-applied": "Das Netzwerk {network} ist noch nicht angewendet.|Wenden Sie die Netzwerke an.",
    "forward-port-taken":
      "Ein Programm auf {node} belegt den {protocol}-Port {port}.|Wählen Sie einen anderen Port.",
    storage:
      "Der Storage {value} ist dort nicht verfügbar.|Prüfen Sie die Einstellungen und den Zustand des Storage.",
    volume:
      "Die Festplatte {value} ({key}) fehlt.|Prüfen Sie ihren Storage, oder stellen Sie eine Sicherung wieder her.",
    "foreign-volume":
      "Die Festplatte {value} ({key}) gehört einem anderen Gast.|Entfernen Sie sie aus diesem Gast.",
    replica:
      "Es fehlt ein Replikat von {key}.|Replizieren Sie den Gast, oder prüfen Sie seine Replikationsjobs.",
    "not-replicated": "Die Replikation lässt {key} aus.|Nehmen Sie diese Festplatte in die Replikation auf.",
    cd: "Die CD {value} ({key}) fehlt dort.|Werfen Sie die CD aus, oder stellen Sie sie bereit.",
    snippet:
      "Die Datei {value} ({key}) fehlt dort.|Kopieren Sie sie dorthin oder auf einen gemeinsamen Storage.",
    bridge: "Die Bridge {value} ({key}) fehlt dort.|Legen Sie sie an, oder wählen Sie eine andere.",
    "device-path": "Das Gerät für {key} fehlt dort.|Schließen Sie es an, oder entfernen Sie es aus dem Gast.",
    mapping:
      "Das Mapping {value} ({key}) ist dort nicht nutzbar.|Prüfen Sie das Gerät und den Eintrag unter Einstellungen → Mappings.",
    path: "{key} ist ein Pfad auf dem Knoten.|Verschieben Sie die Daten auf einen Storage.",
    processor: "Der Prozessor passt nicht zum CPU-Typ der VM.|Wählen Sie einen anderen CPU-Typ.",
    "saved-memory": "Der gespeicherte Arbeitsspeicher ist dort nicht nutzbar.|",
  },
  outage: {
    title: (nodes, count) =>
      count === 1 ? `Knoten ${nodes} ist offline.` : `Die Knoten ${nodes} sind offline.`,
    offline: (node) => `Der Knoten ${node} dieses Gasts ist offline.`,
    down: (node) => `nicht verfügbar, bis ${node} zurück ist`,
    watched: "HA übernimmt, sobald der Knoten als ausgefallen gilt",
    waits: (reason) => `wartet auf ${reason}`,
    starting: (node) => `startet auf ${node}`,
    fromReplica: (node) => `Aus dem Replikat auf ${node} starten`,
    failover: "HA stellt Gäste wieder her.",
    back: (node) => `Knoten ${node} ist zurück und holt auf.`,
    guestsOf: (nodes) => `Gäste von ${nodes}`,
    rescuedFrom: (nodes) => `Von ${nodes} übernommen`,
    failed: "Ein Failover ist gescheitert.",
    diskFailed: (nodes) => `Auf ${nodes} ist eine Festplatte ausgefallen.`,
    rescued: {
      failed: (count) => (count === 1 ? "konnte nicht starten." : "konnten nicht starten."),
      runs: (node, count) => `${count === 1 ? "läuft" : "laufen"} wieder, jetzt auf ${node}.`,
      moved: (node, count) => `${count === 1 ? "liegt" : "liegen"} jetzt auf ${node}.`,
      lost: (time) => `Datenverlust: höchstens ${time}.`,
      lostNothing: "Nichts Geschriebenes ging verloren.",
      replica: (node) => `Ein Replikat liegt auf ${node}.`,
      filling: (node) => `Das Replikat auf ${node} wird angelegt.`,
      catchingUp: (node, percent) => `Das Replikat auf ${node} holt auf, ${percent} %.`,
      noReplica: "Es gibt kein Replikat.",
      replicate: (nodes, count) =>
        count === 1 ? `Nach ${nodes} replizieren` : `Diese ${count} Gäste nach ${nodes} replizieren`,
    },
    history: "Ausfälle und Failover",
    older: "Ältere Einträge anzeigen",
    log: {
      lost: (node) => `Knoten ${node} ist ausgefallen.`,
      cutOff: (witness, node) => `Knoten ${witness} hatte kein Quorum und keine Verbindung zu ${node}.`,
      ran: (guests, count) => `Dort ${count === 1 ? "lief" : "liefen"} ${guests}.`,
      startFailed: (guest, node) => `Ein Start von ${guest} auf ${node} ist gescheitert.`,
      triesAgain: (guest) =>
        `Kein anderer Knoten kann ${guest} übernehmen. HA versucht es auf demselben erneut.`,
      gaveUp: (guest, nodes) => `${guest} konnte auf ${nodes} nicht starten. HA hat aufgegeben.`,
      back: (node) => `Knoten ${node} ist wieder online.`,
      rescued: (nodes) => `Ein Administrator hat den Cluster ohne ${nodes} weiterarbeiten lassen (Rettung).`,
      fenced: (node) =>
        `HA hat sichergestellt, dass auf ${node} kein Gast mehr läuft (Fencing). Seine Gäste durften anderswo starten.`,
      recovered: (guest, from, to) => `HA hat ${guest} von ${from} nach ${to} übernommen.`,
      switched: (guest, node, isReplica) =>
        `${guest} wurde von Hand auf ${isReplica ? "das Replikat" : "ein früheres oder aufbewahrtes Replikat"} auf ${node} umgestellt.`,
      lacks: (lost, former) => `Es fehlen bis zu ${lost} der Schreibzugriffe auf ${former}.`,
      replica: (guest, node, lost, former) =>
        `${guest} wurde auf das Replikat auf ${node} umgestellt. Die letzten ${lost} vor dem Ausfall auf ${former} sind verloren.`,
      lossless: (guest, node, former) =>
        `${guest} wurde auf das Replikat auf ${node} umgestellt. Aus der Zeit vor dem Ausfall auf ${former} ist nichts verloren.`,
      damaged: (guest, node) =>
        `${guest} kann auf ${node} nicht starten, weil eine Festplatte fehlt oder beschädigt ist.`,
      diskFailed: (guest, node) => `Eine Festplatte von ${guest} ist auf ${node} ausgefallen.`,
      lastResort: (guest, node) =>
        `${guest} wechselt auf ${node}, obwohl der Knoten in Wartung ist: Kein anderer kommt infrage.`,
    },
  },
};
