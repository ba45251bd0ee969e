/** Adds a ZFS pool or dataset as a storage. It offers the ones that the nodes have. */

import { useState } from "react";
import { addStorage, useZfsPools } from "../api/storages";
import { useText } from "../i18n/text";
import { Dialog } from "../shell/Dialog";
import { CheckField, plain, SelectField } from "../shell/fields";
import { Field, useAttempt } from "../shell/form";

/** `nodes` are the online nodes. */
export function ZfsDialog({ nodes, onClose }: { nodes: readonly string[]; onClose: () => void }) {
  const { storageEntries: t } = useText();
  const { byNode, isPending } = useZfsPools(nodes);
  const pools = [...new Set([...byNode.values()].flat())];
  const [chosen, setChosen] = useState<string>();
  const [typedId, setTypedId] = useState<string>();
  const [sparse, setSparse] = useState(true);
  const pool = chosen ?? pools[0] ?? "";
  const storage = typedId ?? pool.replaceAll("/", "-");
  const owners = nodes.filter((node) => byNode.get(node)?.includes(pool));
  const { errors, attempt, ...state } = useAttempt("storage", "pool");
  const submit = () =>
    attempt(async () => {
      const settings = { storage, pool, nodes: owners.join(), sparse: Number(sparse) };
      await addStorage({ type: "zfspool", content: "images", ...settings });
      onClose();
    });
  return (
    <Dialog
      title={t.addOf("ZFS")}
      attempt={state}
      submit={t.add}
      ready={!isPending && pool !== "" && storage !== ""}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <SelectField
        id="pool"
        label={t.pool}
        value={pool}
        options={plain(pools)}
        onChange={setChosen}
        hint={owners.length > 0 && t.foundOn(owners.join(", "))}
        error={!isPending && pools.length === 0 ? t.noPool : errors.pool}
      />
      <Field
        id="storage"
        label={t.id}
        value={storage}
        onChange={setTypedId}
        hint={t.idText}
        error={errors.storage}
      />
      <CheckField
        id="sparse"
        label={t.sparse}
        description={t.sparseText}
        checked={sparse}
        onChange={setSparse}
      />
    </Dialog>
  );
}
