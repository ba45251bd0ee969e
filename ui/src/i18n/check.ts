/** The words for the check of a guest's service. */

import { useLanguage } from "./text";

const en = {
  service: "Service",
  none: "not checked",
  states: {
    passing: "works",
    starting: "has not answered yet",
    failing: "failed just now",
    failed: "does not work",
    unreachable: "can't be reached from this node",
    idle: "not checked at present",
  },
  byPort: (port: string) => `port ${port}`,
  byCommand: "command",
  add: "Add a check",
  change: "Change the check",
  lastResult: "Last result",
  title: "Check the service",
  text: "If the check fails for some minutes, you get a notification. Restore tests run it too. Nothing is restarted.",
  kind: "Check",
  kinds: {
    command: "A command inside the guest",
    port: "A TCP port",
    automatic: "The image's health check, or else its port",
    none: "No check",
  },
  command: "Command",
  commandHint: "It must end with status 0 while the service works, and runs without a shell.",
  agentHint: "The guest agent runs it.",
  port: "Port",
  address: "IP address",
  addressHint: "Only needed if the guest agent, cloud-init and the network don't know the VM's address.",
  submit: "Test and save",
  save: "Save",
};

const de: typeof en = {
  service: "Dienst",
  none: "wird nicht geprüft",
  states: {
    passing: "funktioniert",
    starting: "hat noch nicht geantwortet",
    failing: "gerade fehlgeschlagen",
    failed: "funktioniert nicht",
    unreachable: "von diesem Knoten nicht erreichbar",
    idle: "wird zurzeit nicht geprüft",
  },
  byPort: (port) => `Port ${port}`,
  byCommand: "Befehl",
  add: "Prüfung einrichten",
  change: "Prüfung ändern",
  lastResult: "Letztes Ergebnis",
  title: "Dienst prüfen",
  text: "Schlägt die Prüfung einige Minuten lang fehl, werden Sie benachrichtigt. Auch Restore-Tests führen sie aus. Neu gestartet wird nichts.",
  kind: "Prüfung",
  kinds: {
    command: "Ein Befehl im Gast",
    port: "Ein TCP-Port",
    automatic: "Der Healthcheck des Images, sonst sein Port",
    none: "Keine Prüfung",
  },
  command: "Befehl",
  commandHint: "Er muss mit Status 0 enden, solange der Dienst funktioniert, und läuft ohne Shell.",
  agentHint: "Der Gast-Agent führt ihn aus.",
  port: "Port",
  address: "IP-Adresse",
  addressHint: "Nur nötig, wenn weder Gast-Agent noch Cloud-Init noch das Netz die Adresse der VM kennen.",
  submit: "Testen und speichern",
  save: "Speichern",
};

export const useCheckText = () => ({ en, de })[useLanguage().language];
