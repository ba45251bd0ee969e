/** Creates a cluster, with a name and up to eight links. */

import { useState } from "react";
import { createCluster, useNetwork } from "../api/cluster";
import { useText } from "../i18n/text";
import { Field, useAttempt } from "../shell/form";
import { useTaskFocus } from "../tasks/focus";
import { Dialog } from "../shell/Dialog";
import { LinkFields } from "./LinkFields";
import { firstLinkAddress, linkParameters, nodeAddresses, type Link } from "./links";

const NAME = /^[A-Za-z0-9]([A-Za-z0-9-]*[A-Za-z0-9])?$/;
export const LINK_NAMES = Array.from({ length: 8 }, (_, number) => `link${number}`);

/**
 * The dialog that creates a cluster.
 * `address` is the address that the node reports for itself, which may be a loopback address.
 */
export function CreateDialog({
  node,
  address,
  onClose,
}: {
  node: string;
  address: string;
  onClose: () => void;
}) {
  const t = useText();
  const { follow } = useTaskFocus();
  const network = useNetwork(node);
  const addresses = nodeAddresses(network.data ?? []);
  const [name, setName] = useState("");
  const [editedLinks, setLinks] = useState<Link[]>();
  const hints = [address, location.hostname.replace(/[[\]]/g, "")];
  const links = editedLinks ?? [
    { number: 0, address: firstLinkAddress(network.data ?? [], hints), priority: "" },
  ];
  const { errors, attempt, ...state } = useAttempt("clustername", ...LINK_NAMES);
  const nameError = name !== "" && !(NAME.test(name) && name.length <= 15) ? t.create.nameHint : undefined;
  const submit = () =>
    attempt(async () => {
      follow(await createCluster(name, linkParameters(links)));
      onClose();
    });
  return (
    <Dialog
      title={t.create.title}
      attempt={state}
      submit={t.create.submit}
      ready={name !== "" && nameError === undefined && !network.isPending}
      onSubmit={() => void submit()}
      onClose={onClose}
    >
      <p>{t.create.text}</p>
      <Field
        id="clustername"
        label={t.create.name}
        value={name}
        onChange={setName}
        hint={t.create.nameHint}
        error={errors.clustername ?? nameError}
      />
      <LinkFields links={links} addresses={addresses} errors={errors} onChange={setLinks} />
    </Dialog>
  );
}
