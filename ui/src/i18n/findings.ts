/** The sentences for what the check before a migration finds. They load with its dialog. */

import type { Finding, MigrationCheck } from "../api/types";
import { fill } from "./fill";
import { forPage } from "./serverText";
import type { Language } from "./text";

/** `found` is for obstacles and warnings, `unknown` for what could not be checked. Both are keyed by code. */
type Sentences = Record<"found" | "unknown", Readonly<Record<string, string>>>;

/** Where a code has several causes, only the server's clauses can tell them apart. */
const SERVERS = "{message}; {remedy}.";

const en = {
  found: {
    bridge: "{node} has no bridge {value}, which {key} uses. Create it there, or choose another bridge.",
    cd: "{node} lacks the CD {value} in {key}. Eject the CD, or make it available there.",
    volume: "{node} does not find the disk {value} ({key}). Check that the storage is mounted there.",
    snippet: "{node} lacks the file {value} ({key}). Copy it there, or keep it on a shared storage.",
    device: "{key} is a device of the VM's node. Remove the device, or shut the VM down.",
    "processor-vendor":
      "{node} has a processor of another vendor, so the VM may crash. Choose another node, or shut it down.",
    "unlisted-snapshot": `Snapshots of {key} – ${SERVERS}`,
    "unreferenced-volume": "{value} stays behind, because it is not one of the VM's disks.",
    "foreign-volume": `Disk of another VM – ${SERVERS}`,
    mapping: `Mapping – ${SERVERS}`,
    storage: `Storage – ${SERVERS}`,
    accelerator: `KVM – ${SERVERS}`,
    processor: `Processor – ${SERVERS}`,
    version: `Version of Kvorum – ${SERVERS}`,
    qemu: `QEMU – ${SERVERS}`,
  },
  unknown: {
    bridge: "Check that {node} has the bridge {value} ({key}).",
    cd: "Check that {node} has the CD {value} ({key}), or eject it.",
    snippet: "Check that {node} has the file {value} ({key}).",
    device: "Check that {node} has the device of {key}.",
    mapping: "Check that the mapping {value} ({key}) works on {node}.",
    path: "Check that {node} has {value} ({key}), or move the data to a storage.",
    unexamined: "{value} could not be examined. Snapshots and volumes that the VM does not list stay behind.",
  },
};

const de: typeof en = {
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
    "unlisted-snapshot": `{value} ({key}) hat fremde Snapshots, die nicht mitkommen. Details: ${SERVERS}`,
    "unreferenced-volume": "{value} bleibt zurück, weil es nicht zu den Festplatten der VM gehört.",
    "foreign-volume": `Die Festplatte {value} ({key}) gehört nicht zu dieser VM. Details: ${SERVERS}`,
    mapping: `Das Mapping {value} ({key}) ist auf {node} nicht nutzbar. Details: ${SERVERS}`,
    storage: `Das Storage {value} ist auf {node} nicht nutzbar. Details: ${SERVERS}`,
    accelerator: `{node} kann KVM nicht nutzen. Details: ${SERVERS}`,
    processor: `Der Prozessor von {node} passt nicht zur VM. Details: ${SERVERS}`,
    version: `Kvorum auf {node} ist zu alt. Aktualisieren Sie den Knoten. Details: ${SERVERS}`,
    qemu: `QEMU auf {node} kann diese VM nicht übernehmen. Details: ${SERVERS}`,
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

const SENTENCES: Record<Language, Sentences> = { en, de };

/** Returns the sentences for a finding on `node`. An unknown code or a missing value keeps the server's text. */
export function findingText(
  finding: Finding,
  kind: keyof Sentences,
  node: string,
  language: Language,
): string {
  const sentences = SENTENCES[language][kind];
  const sentence = Object.hasOwn(sentences, finding.code) ? sentences[finding.code] : undefined;
  const values = Object.fromEntries(Object.entries({ ...finding, node }).filter(([, value]) => value !== ""));
  return forPage(fill(sentence ?? SERVERS, values) ?? `${finding.message}; ${finding.remedy}.`);
}

/** The findings that ask nothing of the user. The migration itself checks space, QEMU and the processor. */
const HARMLESS = { found: ["linked-clone"], unknown: ["qemu", "processor"] };

/** Returns what the user should weigh or check before a migration to `node`. */
export function cautionsAt(
  node: string,
  check: MigrationCheck | null | undefined,
  language: Language,
): string[] {
  const texts = (kind: keyof Sentences, findings: readonly Finding[] = []) =>
    findings
      .filter(({ code }) => !HARMLESS[kind].includes(code))
      .map((finding) => findingText(finding, kind, node, language));
  return [
    ...new Set([...texts("found", check?.warnings?.[node]), ...texts("unknown", check?.unknown?.[node])]),
  ];
}
