/** The fields for the places to which a backup job copies its backups. */

import { useState } from "react";
import { useStorageEntries, type StorageEntry } from "../api/storages";
import { useText } from "../i18n/text";
import { plain, SelectField, toOptions } from "../shell/fields";
import type { Cluster } from "../tree/model";
import { NEW_JOB, printRules, readRules, secondText, type JobForm } from "./jobForm";
import { isOnEachNode } from "./places";
import { RetentionFields } from "./RetentionFields";

interface Props {
  values: JobForm["values"];
  errors: Readonly<Record<string, string>>;
  /** Gets the values that change. */
  onChange: (values: JobForm["values"]) => void;
}

/** Returns the storages that accept backups; undefined until the server has answered. */
export function useBackupStorages(): readonly StorageEntry[] | undefined {
  const entries = useStorageEntries().data;
  return entries?.filter(({ content, disable }) => !disable && content.split(",").includes("backup"));
}

/** Selects the node or the storage that keeps a second copy. A value has the form `NODE/STORAGE`. */
export function SecondPlace({ cluster, values, errors, onChange }: Props & { cluster: Cluster }) {
  const { backupJobs: t } = useText();
  const entries = useBackupStorages() ?? [];
  const first = useStorageEntries().data?.find(({ storage }) => storage === values.storage);
  const hasOtherNode = first !== undefined && isOnEachNode(first) && cluster.nodes.length > 1;
  const nodes = hasOtherNode ? ["auto", ...cluster.nodes.map(({ name }) => name)] : [];
  const value = `${values["second-node"] ?? ""}/${values["second-storage"] ?? ""}`;
  const others = entries.filter((entry) => entry !== first && entry.storage !== values["offsite-storage"]);
  const places = new Set([
    "/",
    ...nodes.map((node) => `${node}/`),
    ...others.map(({ storage }) => `/${storage}`),
    value,
  ]);
  if (places.size === 1) return null;
  return (
    <SelectField
      id="second-place"
      label={t.second.label}
      value={value}
      options={[...places].map((place) => ({
        value: place,
        label: secondText(t, ...place.split("/")) || t.second.none,
      }))}
      hint={value === "/" ? undefined : t.second.hint}
      error={errors["second-node"] ?? errors["second-storage"]}
      onChange={(place) => {
        const [node = "", storage = ""] = place.split("/");
        onChange({ "second-node": node, "second-storage": storage });
      }}
    />
  );
}

/** Selects the place off site among the storages outside the nodes. Renders nothing if there is none. */
export function OffsitePlace({ values, errors, onChange }: Props) {
  const { offsite: t } = useText().backupJobs;
  const taken = [values.storage, values["second-storage"]];
  const storages = (useBackupStorages() ?? [])
    .filter((entry) => !isOnEachNode(entry) && !taken.includes(entry.storage))
    .map(({ storage }) => storage);
  const value = values["offsite-storage"] ?? "";
  if (storages.length === 0 && value === "") return null;
  return (
    <SelectField
      id="offsite-storage"
      label={t.label}
      value={value}
      options={[{ value: "", label: t.none }, ...plain(storages)]}
      hint={value === "" ? undefined : t.hint}
      error={errors["offsite-storage"]}
      onChange={(storage) => onChange({ "offsite-storage": storage })}
    />
  );
}

/** Sets the retention of a second storage. */
export function SecondRetention({ values, errors, onChange }: Props) {
  const { backupJobs: t } = useText();
  const [{ "keep-all": keepAll, ...saved }] = useState(readRules(values["second-prune-backups"]));
  const hasRules = Object.keys(saved).length > 0;
  const [choice, setChoice] = useState(Number(keepAll) ? "all" : hasRules ? "rules" : "");
  const [rules, setRules] = useState(hasRules ? saved : NEW_JOB.rules);
  const change = (chosen: string, counts: typeof rules) => {
    setChoice(chosen);
    setRules(counts);
    onChange({ "second-prune-backups": { all: "keep-all=1", rules: printRules(counts) }[chosen] ?? "" });
  };
  return (
    <>
      <SelectField
        id="second-prune-backups"
        label={t.second.retention(values["second-storage"] ?? "")}
        value={choice}
        options={toOptions({ "": t.second.same, all: t.retentions.all, rules: t.retentions.rules })}
        error={errors["second-prune-backups"]}
        onChange={(chosen) => change(chosen, rules)}
      />
      {choice === "rules" && (
        <RetentionFields prefix="second-" rules={rules} onChange={(counts) => change(choice, counts)} />
      )}
    </>
  );
}
