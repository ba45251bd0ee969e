/** The texts of the self-test. They load with their view. */

import type { Report } from "../api/selftest";
import type { Shape } from "./en";
import { fill } from "./fill";
import { useLanguage } from "./text";

const en = {
  intro:
    "Throwaway VMs test the nodes and storages, and probes test the network. Your guests are not touched.",
  start: "Start the self-test",
  modes: { outage: "Network outage test", drill: "Failover drill", "pull-plug": "Power cut test" },
  effects: {
    outage:
      "The node loses its networks for about 45 seconds, and must pause its test VMs. If that fails, its watchdog resets it without a shutdown.",
    drill: "The node's watchdog resets it without a shutdown, and HA starts the test VMs elsewhere.",
    "pull-plug": "This page tells you when to cut the node's power, and when to switch it on again.",
  },
  leaving: (vmids: string) =>
    `These VMs pause for some seconds, and leave sync until the node is back: ${vmids}`,
  refused: "This node must not fail now.",
  typeName: "Type the node's name to confirm",
  confirm: "Start the test",
  save: "Save without names",
  rootOnly: "Only root@pam may start a self-test.",
  running: "A self-test is running.",
  unfinished: "This self-test did not finish. Earlier reports are in their tasks' logs.",
  none: "No self-test has run yet.",
  cut: (node: string) => `Cut the power of ${node} now: pull all its plugs, and don't shut it down.`,
  power: (node: string) => `Switch ${node} on again.`,
  columns: { check: "Check", node: "Node", result: "Result", details: "Details" },
  results: { failed: "failed", "not-tested": "not tested", passed: "passed" },
  checks: {
    node: "Node",
    kvm: "KVM",
    ports: "Ports",
    packets: "Packet size",
    qdevice: "QDevice",
    bridge: "Bridge",
    run: "Test VM",
    snapshot: "Snapshot",
    backup: "Backup",
    replication: "Replication",
    migration: "Migration",
    pause: "Pause",
    fencing: "Fencing",
    failover: "Failover",
    flushes: "Flushes",
    "store-flushes": "Flushes of /etc/pve",
    "clean-up": "Clean-up",
  },
};

const de: Shape<typeof en> = {
  intro: "Wegwerf-VMs prüfen Knoten und Storages, Testpakete das Netzwerk. Ihre Gäste bleiben unberührt.",
  start: "Selbsttest starten",
  modes: { outage: "Netzwerkausfall-Test", drill: "Failover-Übung", "pull-plug": "Stromausfall-Test" },
  effects: {
    outage:
      "Der Knoten verliert für etwa 45 Sekunden seine Netzwerke und muss seine Test-VMs pausieren. Misslingt das, setzt ihn sein Watchdog ohne Herunterfahren zurück.",
    drill: "Der Watchdog setzt den Knoten ohne Herunterfahren zurück, und HA startet die Test-VMs woanders.",
    "pull-plug": "Diese Seite sagt Ihnen, wann Sie den Knoten vom Strom trennen und wieder einschalten.",
  },
  leaving: (vmids) =>
    `Diese VMs halten einige Sekunden an und sind bis zur Rückkehr des Knotens nicht synchron: ${vmids}`,
  refused: "Dieser Knoten darf jetzt nicht ausfallen.",
  typeName: "Zur Bestätigung den Namen des Knotens eingeben",
  confirm: "Test starten",
  save: "Ohne Namen speichern",
  rootOnly: "Nur root@pam darf einen Selbsttest starten.",
  running: "Ein Selbsttest läuft.",
  unfinished: "Dieser Selbsttest wurde abgebrochen. Frühere Berichte stehen im Protokoll ihrer Aufgabe.",
  none: "Bisher ist kein Selbsttest gelaufen.",
  cut: (node) => `Trennen Sie ${node} jetzt vom Strom: alle Netzstecker ziehen, nicht herunterfahren.`,
  power: (node) => `Schalten Sie ${node} wieder ein.`,
  columns: { check: "Prüfung", node: "Knoten", result: "Ergebnis", details: "Details" },
  results: { failed: "fehlgeschlagen", "not-tested": "nicht geprüft", passed: "bestanden" },
  checks: {
    ...en.checks,
    node: "Knoten",
    packets: "Paketgröße",
    run: "Test-VM",
    backup: "Sicherung",
    replication: "Replikation",
    "store-flushes": "Flushes von /etc/pve",
    "clean-up": "Aufräumen",
  },
};

/** The server's sentences that name a command for which the page has a button. */
const EN_DETAILS: Record<string, string> = {
  "needs-drill": "needs a failover drill",
  "needs-outage": "needs a network outage test",
  "needs-plug": "needs a power cut test",
};

const DE_DETAILS: Record<string, string> = {
  kvm: "eine VM lief unter KVM, mit QEMU {qemu}",
  open: "{ports}",
  arrived: "{bytes} Bytes kommen von {nodes} an",
  votes: "das QDevice gibt seine Stimme",
  ran: "ein Schreibzugriff mit Flush dauert {ms} ms",
  windows: "eine VM startete mit den Einstellungen für Windows, Secure Boot und TPM, auf {storage}",
  "rolled-back": "ein Rollback hat die Daten zurückgebracht",
  restored: "von {storage} wiederhergestellt",
  replicated: "nach {nodes}",
  migrated: "live nach {nodes}, mit allen Daten",
  reset: "Reset nach {seconds} s, mit {margin} s Sicherheitsabstand ({watchdog})",
  "went-on":
    "nach {seconds} s pausiert, lief {after} s nach dem Ende des Ausfalls mit ihrem Arbeitsspeicher weiter",
  "was-paused": "die VM war {margin} s vor ihrer Übernahme pausiert und wurde nach dem Ausfall beendet",
  "was-off": "der Knoten war {margin} s vor der Übernahme aus",
  "failed-over": "lief nach {seconds} s auf {nodes}, mit allen {count} bestätigten Schreibzugriffen",
  kept: "kein Verlust bei 1 Stromausfall, mit {count} bestätigten Schreibzugriffen",
  clean: "alle Test-VMs und ihre Daten sind entfernt",
  error: "{error}",
  "no-kvm": "kein KVM, VMs laufen etwa zehnmal langsamer; Ursache und Abhilfe nennt die Übersicht",
  "no-windows": "eine VM mit den Einstellungen für Windows startet nicht: {error}",
  closed: "{ports} ist für {nodes} gesperrt; prüfen Sie Firewalls und Kabel",
  "small-mtu": "{bytes} Bytes kommen von {nodes} nicht an; geben Sie allen Karten und Switches dieselbe MTU",
  "no-vote": "das QDevice gibt keine Stimme; prüfen Sie seinen Host und TCP 5403",
  unconnected: "die Bridge hat keinen Port mit Link; prüfen Sie Karte und Kabel",
  blocked: "iptables verwirft die Pakete der Gäste; die Abhilfe steht in der Liste der Probleme",
  unreached: "von {nodes} kommt kein Frame ohne VLAN-Tag an; prüfen Sie Kabel und Switch",
  "network-down": "der Knoten hat dieses Netzwerk nicht eingerichtet; den Grund nennt die Liste der Probleme",
  "tunnel-closed":
    "von {nodes} kommt kein Frame an; öffnen Sie {ports} zwischen den Knoten und prüfen Sie die Peers der Zone",
  "vlan-closed":
    "von {nodes} kommt kein Frame an; lassen Sie dieses VLAN am Switch und an der Bridge der Zone durch",
  "network-mtu":
    "{bytes} Bytes kommen von {nodes} nicht an; senken Sie die MTU des Netzwerks oder erhöhen Sie die des Links",
  late: "der Watchdog kommt zu spät: Der Knoten lief noch {margin} s nach der Übernahme, ein Gast kann also doppelt laufen; führen Sie dort „ha-manager watchdog-test“ aus ({watchdog})",
  "not-paused": "die VM war nicht bis zum Ende des Ausfalls pausiert; siehe dort „journalctl -u pve-ha-lrm“",
  "not-resumed": "die VM lief {seconds} s nach dem Ausfall noch nicht weiter; prüfen Sie den HA-Status",
  restarted: "die VM hat ihren Arbeitsspeicher verloren; siehe dort „journalctl -u pve-ha-lrm“",
  "was-reset":
    "der Knoten wurde zurückgesetzt, statt seine VMs zu pausieren; siehe dort „journalctl -b -1 -u pve-ha-lrm“",
  "late-pause":
    "die VM war nicht von ihrer Übernahme bis zum Ende des Ausfalls pausiert, ein Gast kann also doppelt laufen",
  "not-ended": "die alte VM existiert {seconds} s nach dem Ausfall noch, obwohl HA sie verschoben hat",
  "stays-away": "der Knoten hat {seconds} s nach dem Ausfall noch nicht geantwortet",
  "failover-lost":
    "lief nach {seconds} s auf {nodes}, verlor aber {lost} von {count} bestätigten Schreibzugriffen",
  "no-failover": "die VM lief nach {seconds} s auf keinem anderen Knoten; prüfen Sie den HA-Status",
  lost: "{lost} von {count} bestätigten Schreibzugriffen fehlen; Datenträger oder Controller ignorieren Flushes",
  unreadable:
    "die VM startet nach dem Stromausfall nicht; vielleicht ignoriert der Datenträger Flushes: {error}",
  "too-risky": "der Knoten blieb an, weil ein Netzwerkfehler auch die Gäste anderer Knoten stoppen könnte",
  "stays-off": "der Knoten hat nach {seconds} s noch nicht gebootet",
  unclean: "das Aufräumen läuft auf {nodes} noch; den Grund nennt dort das Systemprotokoll",
  interrupted: "der Selbsttest ist nicht bis hierher gekommen",
  offline: "der Knoten ist offline",
  alone: "dafür fehlt ein zweiter Knoten",
  "no-bridge": "der Knoten hat diese Bridge nicht",
  internal: "die Bridge hat auf keinem Knoten einen Port",
  "only-tagged":
    "von {nodes} kommt kein Frame ohne VLAN-Tag an; vielleicht leitet der Switch nur VLANs weiter",
  "no-storage": "der Knoten hat dafür keinen Storage",
  "no-snapshots": "der Storage kann keine Snapshots",
  repository: "eine Testsicherung in {storage} ließe sich nicht spurlos entfernen",
  busy: "auf dem Knoten läuft eine andere Sicherung",
  skipped: "ein früherer Schritt ist fehlgeschlagen",
  "needs-drill": "braucht eine Failover-Übung",
  "needs-outage": "braucht einen Netzwerkausfall-Test",
  "only-local": "der Ausfall wird nur auf lokalen Storages geprüft",
  "needs-plug": "braucht einen Stromausfall-Test",
  "no-ha": "HA läuft nicht auf allen Knoten oder ist entschärft",
  "called-off": "der Stromausfall wurde abgesagt, wiederholen Sie den Test: {error}",
  "no-cut": "der Knoten lief nach dem Verstummen weiter, das war also kein Stromausfall",
  "too-soon":
    "der Knoten war zurück, bevor HA die VM verschoben hat; ein längerer Stromausfall zeigt den Failover",
  "fence-device": "ein Fence-Gerät war vielleicht schneller als der Watchdog",
  "only-reset":
    "Reset nach {seconds} s ({watchdog}), aber ohne Übernahme ist der Sicherheitsabstand unbekannt",
  "no-takeover": "HA hat keine Test-VM verschoben",
  "not-back": "der Knoten ist nicht zurückgekommen",
};

export function useSelfTestText() {
  const isGerman = useLanguage().language === "de";
  const details = ({ code, values, text }: Report["rows"][number]): string => {
    const own = (isGerman ? DE_DETAILS : EN_DETAILS)[code];
    const shown = Object.entries(values).map(
      ([name, value]) => [name, value.replace(/^(\d+)\.(\d)$/, "$1,$2")] as const,
    );
    return (own && fill(own, isGerman ? Object.fromEntries(shown) : values)) ?? text;
  };
  return { ...(isGerman ? de : en), details };
}
