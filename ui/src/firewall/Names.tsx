/** The panels for what rules refer to: security groups, aliases and IP sets. */

import { useState, type ReactNode } from "react";
import { Button } from "@patternfly/react-core";
import {
  CLUSTER,
  requests,
  useAliases,
  useGroups,
  useMembers,
  useSets,
  type Alias,
  type Member,
  type NamedPlace,
  type Send,
} from "../api/firewall";
import { useFirewallText } from "../i18n/firewall";
import { useText } from "../i18n/text";
import type { FieldSpec } from "../shell/FormDialog";
import { ListPanel, type ListColumn } from "../shell/ListPanel";
import { valuesOf, type Values } from "../shell/values";
import { ChangeDialog, useChanges } from "./changes";
import { NAMES_LIST } from "./forms";
import { KnownNames, RulesPanel } from "./Rules";

interface Props {
  place: NamedPlace;
  refused: string | undefined;
}

interface EntriesProps<Row> extends Props {
  words: { title: string; text: string; add: string; removal: string };
  list: { data: readonly Row[] | undefined; error: Error | null };
  nameOf: (row: Row) => string;
  /** Draws a row's name. */
  link?: (name: string) => ReactNode;
  /** The columns between the name and the comment. */
  columns?: readonly ListColumn<Row>[];
  /** The dialog's fields. The first one is the name, and the comment follows them. */
  fields: (row: Row | undefined) => [FieldSpec, ...FieldSpec[]];
  save: (values: Values, row: Row | undefined) => Send;
  remove: (row: Row) => Send;
}

/** A list of named entries with comments, and its dialogs. */
function Entries<Row extends { comment?: string }>(props: EntriesProps<Row>) {
  const { place, refused, words, list, nameOf, link, columns = [], fields, save, remove } = props;
  const t = useText();
  const f = useFirewallText();
  const { open, confirm } = useChanges();
  const edit = (row?: Row) =>
    open(
      <ChangeDialog
        place={place}
        title={row ? t.options.editOf(nameOf(row)) : words.add}
        submit={row ? t.ha.save : t.ha.add}
        initial={valuesOf(row ?? {})}
        fields={() => [...fields(row), { name: "comment", label: f.comment }]}
        send={(values) => save(values, row)}
      >
        <KnownNames place={place} only="alias" />
      </ChangeDialog>,
    );
  return (
    <ListPanel
      title={words.title}
      text={words.text}
      list={list}
      nameOf={nameOf}
      columns={[
        [fields(undefined)[0].label, nameOf, link && ((row) => link(nameOf(row)))],
        ...columns,
        [f.comment, ({ comment }) => comment ?? ""],
      ]}
      add={{ refused, run: () => edit() }}
      actions={(row) => [
        { name: t.ha.edit, refused, run: () => edit(row) },
        {
          name: t.account.remove,
          refused,
          run: () => confirm(place, remove(row), { title: f.removeTitle(nameOf(row)), text: words.removal }),
        },
      ]}
    />
  );
}

/** Holds which entry of a list is open. A new or renamed entry opens by itself. */
function useOpened(names: readonly string[] | undefined) {
  const [chosen, choose] = useState<string>();
  const link = (name: string) => (
    <Button
      variant="link"
      isInline
      aria-expanded={name === chosen}
      onClick={() => choose(name === chosen ? undefined : name)}
    >
      {name}
    </Button>
  );
  return { opened: names?.find((name) => name.toLowerCase() === chosen?.toLowerCase()), choose, link };
}

export function Groups({ refused }: Pick<Props, "refused">) {
  const f = useFirewallText();
  const list = useGroups();
  const { opened, choose, link } = useOpened(list.data?.map(({ group }) => group));
  return (
    <>
      <Entries
        place={CLUSTER}
        refused={refused}
        words={f.groups}
        list={list}
        nameOf={({ group }) => group}
        link={link}
        fields={() => [{ name: "group", label: f.name, isRequired: true }]}
        save={(values, row) => {
          choose(values.group);
          return requests.saveGroup({ ...values, rename: row?.group, digest: row?.digest });
        }}
        remove={({ group }) => requests.removeGroup(group)}
      />
      {opened !== undefined && (
        <RulesPanel
          key={opened}
          place={CLUSTER}
          group={opened}
          title={f.groups.rulesOf(opened)}
          refused={refused}
        />
      )}
    </>
  );
}

export function AliasesAndSets({ place, refused }: Props) {
  const f = useFirewallText();
  const sets = useSets(place);
  const { opened, choose, link } = useOpened(sets.data?.map(({ name }) => name));
  const nameField: FieldSpec = { name: "name", label: f.name, isRequired: true };
  return (
    <>
      <div className="kv-halves">
        <Entries<Alias>
          place={place}
          refused={refused}
          words={f.aliases}
          list={useAliases(place)}
          nameOf={({ name }) => name}
          columns={[[f.address, ({ cidr }) => cidr]]}
          fields={() => [
            nameField,
            { name: "cidr", label: f.address, hint: f.aliases.hint, isRequired: true },
          ]}
          save={({ name, ...values }, row) =>
            row
              ? requests.changeAlias(place, row, { ...values, rename: name })
              : requests.addAlias(place, { ...values, name })
          }
          remove={(row) => requests.removeAlias(place, row)}
        />
        <Entries
          place={place}
          refused={refused}
          words={{ ...f.sets, text: `${f.sets.text} ${f.sets.special[place.level]}` }}
          list={sets}
          nameOf={({ name }) => name}
          link={link}
          fields={() => [nameField]}
          save={(values, row) => {
            choose(values.name);
            return requests.saveSet(place, { ...values, rename: row?.name, digest: row?.digest });
          }}
          remove={({ name }) => requests.removeSet(place, name)}
        />
      </div>
      {opened !== undefined && <Members key={opened} place={place} refused={refused} set={opened} />}
    </>
  );
}

function Members({ place, refused, set }: Props & { set: string }) {
  const f = useFirewallText();
  return (
    <Entries<Member>
      place={place}
      refused={refused}
      words={{ ...f.members, title: f.sets.membersOf(set), text: f.members.text(set) }}
      list={useMembers(place, set)}
      nameOf={({ cidr }) => cidr}
      columns={[[f.members.counts, ({ nomatch }) => (nomatch ? f.members.excluded : f.members.included)]]}
      fields={(row) => [
        {
          name: "cidr",
          label: f.address,
          hint: f.members.hint,
          list: NAMES_LIST,
          isRequired: true,
          isDisabled: Boolean(row),
        },
        { name: "nomatch", label: f.members.nomatch, kind: "check" },
      ]}
      save={({ cidr, comment, nomatch }, row) => {
        const values = { comment, nomatch: Number(nomatch === "1") };
        return row
          ? requests.changeMember(place, set, row, values)
          : requests.addMember(place, set, { ...values, cidr });
      }}
      remove={(row) => requests.removeMember(place, set, row)}
    />
  );
}
