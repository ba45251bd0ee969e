import type { Shape } from "./en";
import type { enDisks } from "./enDisks";

/** The disks of a node, in German. */
export const deDisks: Shape<typeof enDisks> = {
  title: "Datenträger",
  none: "Dieser Knoten hat keine Datenträger.",
  device: "Gerät",
  size: "Größe",
  model: "Modell",
  serial: "Seriennummer",
  usage: "Verwendung",
  health: "Zustand",
  wear: "Verschleiß",
  empty: "leer",
  uses: { mounted: "eingehängt", partitions: "Partitionen", extended: "erweiterte Partition" },
  states: { PASSED: "gut", FAILED: "fällt aus", UNKNOWN: "unbekannt", damaged: "beschädigt" },
  smart: "SMART-Werte",
  attributes: { name: "Attribut", value: "Wert", threshold: "Grenzwert", raw: "Rohwert", fail: "Fehler" },
  create: "Erstellen",
  layouts: { directory: "Verzeichnis", lvmthin: "Thin-Pool", lvm: "Volume-Group", zfs: "ZFS-Pool" },
  noEmpty: "Kein Datenträger ist leer. Löschen Sie zuerst einen.",
  name: "Name",
  filesystem: "Dateisystem",
  level: "RAID-Level",
  single: "Einzelner Datenträger",
  addStorage: "Als Storage hinzufügen",
  wipe: "Löschen",
  wipeOf: (disk) => `${disk} löschen?`,
  wipeText: (disk) => `Alle Daten auf ${disk} gehen verloren. Das lässt sich nicht rückgängig machen.`,
  inUse: "Der Datenträger wird verwendet.",
};
