/**
 * The fields for Corosync's links. For each link, the user selects an address of this node and a priority.
 */

import { Button, FormSelect, FormSelectOption, TextInput } from "@patternfly/react-core";
import TrashIcon from "@patternfly/react-icons/dist/esm/icons/trash-icon";
import { useText } from "../i18n/text";
import { Help } from "../shell/form";
import { MAX_LINKS, addLink, type Link, type NodeAddress } from "./links";

interface Props {
  links: Link[];
  addresses: NodeAddress[];
  /**
   * Set for a join: a member's address on each link.
   * The user then can't add or remove links, or set priorities.
   */
  peers?: ReadonlyMap<number, string>;
  errors: Readonly<Record<string, string>>;
  onChange: (links: Link[]) => void;
}

export function LinkFields({ links, addresses, peers, errors, onChange }: Props) {
  const t = useText();
  const change = (number: number, changes: Partial<Link>) =>
    onChange(links.map((link) => (link.number === number ? { ...link, ...changes } : link)));
  const hasPriorities = peers === undefined;
  return (
    <section className="kv-links" aria-label={t.links.title}>
      <h3>{t.links.title}</h3>
      <p className="kv-quiet">{t.links.hint}</p>
      {links.map((link) => (
        <LinkRow
          key={link.number}
          link={link}
          addresses={addresses}
          peer={peers?.get(link.number)}
          hasPriorities={hasPriorities}
          error={errors[`link${link.number}`]}
          onChange={(changes) => change(link.number, changes)}
          onRemove={
            hasPriorities && link.number > 0
              ? () => onChange(links.filter(({ number }) => number !== link.number))
              : undefined
          }
        />
      ))}
      {hasPriorities && (
        <div>
          <Button
            size="sm"
            variant="secondary"
            isDisabled={links.length >= MAX_LINKS}
            onClick={() => onChange(addLink(links, addresses))}
          >
            {t.links.add}
          </Button>
        </div>
      )}
      {hasPriorities && links.length > 1 && <p className="kv-quiet">{t.links.priorityHint}</p>}
    </section>
  );
}

interface RowProps {
  link: Link;
  addresses: NodeAddress[];
  peer: string | undefined;
  hasPriorities: boolean;
  error: string | undefined;
  onChange: (changes: Partial<Link>) => void;
  onRemove: (() => void) | undefined;
}

function LinkRow({ link, addresses, peer, hasPriorities, error, onChange, onRemove }: RowProps) {
  const t = useText();
  const id = `link${link.number}`;
  const isListed = addresses.some(({ address }) => address === link.address);
  const noMatchHint = peer !== undefined && link.address === "" ? t.links.noneFits : undefined;
  const hint = peer === undefined ? undefined : t.links.peers(peer);
  const validated = error === undefined ? "default" : "error";
  return (
    <div className="kv-link-row" data-ranked={hasPriorities}>
      <label htmlFor={id}>{t.cluster.link(link.number)}</label>
      <div>
        <FormSelect
          id={id}
          aria-label={t.links.address(link.number)}
          value={link.address}
          validated={validated}
          onChange={(_, address) => onChange({ address })}
        >
          {!isListed && <FormSelectOption value={link.address} label={link.address || t.links.choose} />}
          {addresses.map(({ address, iface }) => (
            <FormSelectOption key={address} value={address} label={`${address} (${iface})`} />
          ))}
        </FormSelect>
        <Help id={id} hint={[hint, noMatchHint].filter(Boolean).join(". ")} error={error} />
      </div>
      {hasPriorities && (
        <TextInput
          aria-label={t.links.priority(link.number)}
          placeholder={t.links.priorityShort}
          inputMode="numeric"
          value={link.priority}
          onChange={(_, priority) => onChange({ priority: priority.replace(/\D/g, "").slice(0, 3) })}
        />
      )}
      {onRemove && (
        <Button
          variant="plain"
          aria-label={t.links.remove(link.number)}
          icon={<TrashIcon />}
          onClick={onRemove}
        />
      )}
    </div>
  );
}
