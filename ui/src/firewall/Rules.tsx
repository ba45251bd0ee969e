/** The rules of a file or of a security group, in the order in which they apply. */

import { useState, type ComponentProps, type ReactNode } from "react";
import { Alert } from "@patternfly/react-core";
import {
  CLUSTER,
  requests,
  useGroups,
  useMacros,
  useReferences,
  useRules,
  type Hit,
  type Options,
  type Origin,
  type Place,
  type Rule,
} from "../api/firewall";
import { ReadFailure } from "../errors/Failure";
import { useFirewallText } from "../i18n/firewall";
import { useLanguage, useText } from "../i18n/text";
import { Loading } from "../shell/Loading";
import { RowMenu } from "../shell/Menu";
import { Act, Panel } from "../shell/parts";
import { Table } from "../shell/Table";
import { Trouble } from "../shell/Trouble";
import { StateText } from "../tree/icons";
import { ChangeDialog, useChanges } from "./changes";
import { logs, NAMES_LIST, optionsForm, ruleFields, ruleForm, ruleParameters } from "./forms";
import { isFrom, moveTarget, packetsOf, serviceOf } from "./model";

interface Props {
  place: Place;
  /** The security group, if these are not the file's own rules. */
  group?: string;
  title: string;
  text?: ReactNode;
  refused: string | undefined;
  /** A guest's cards. */
  cards?: readonly string[];
  hits?: readonly Hit[] | undefined;
  /** The step that answers the user's question. */
  decides?: (Origin & { direction: string }) | undefined;
  /** The file's options, if its policies follow these rules. */
  policies?: Options | undefined;
}

export function RulesPanel(props: Props) {
  const { place, group, title, text, refused, policies } = props;
  const t = useText();
  const f = useFirewallText();
  const { open, make } = useChanges();
  const { data: rules, error } = useRules(place, group);
  const [dragged, setDragged] = useState<Rule>();
  const count = rules?.length ?? 0;
  const edit = (rule?: Rule) => open(<RuleDialog {...props} rule={rule} count={count} />);
  const move = (rule: Rule, to: number) =>
    make(place, requests.changeRule(place, group, rule, { moveto: moveTarget(rule.pos, to) }));
  const dragging = (rule: Rule): ComponentProps<"tr"> => ({
    draggable: refused === undefined,
    onDragStart: ({ dataTransfer }) => {
      dataTransfer.setData("text/plain", f.ruleName(rule.pos));
      setDragged(rule);
    },
    onDragEnd: () => setDragged(undefined),
    onDragOver: (event) => dragged && dragged.pos !== rule.pos && event.preventDefault(),
    onDrop: (event) => {
      event.preventDefault();
      if (dragged) move(dragged, rule.pos);
    },
  });
  const columns = [f.columns.rule, f.rule.service, f.rule.source, f.rule.dest];
  return (
    <Panel title={title} aside={<Act name={t.ha.add} refused={refused} onClick={() => edit()} />}>
      {error && <ReadFailure error={error} />}
      {text && <p className="kv-quiet">{text}</p>}
      {!rules && !error && <Loading />}
      {rules?.length === 0 && <p className="kv-spaced">{f.noRules}</p>}
      {rules && (count > 0 || policies) && (
        <Table
          look="kv-list kv-firewall-rules"
          columns={[...columns, ...(props.hits ? [{ name: f.columns.hits, className: "kv-number" }] : [])]}
        >
          {rules.map((rule) => (
            <RuleRow
              key={rule.pos}
              {...props}
              rule={rule}
              count={count}
              row={dragging(rule)}
              onEdit={edit}
              onMove={move}
            />
          ))}
          {policies && <PolicyRows {...props} policies={policies} />}
        </Table>
      )}
    </Panel>
  );
}

interface RowProps extends Props {
  rule: Rule;
  count: number;
  row: ComponentProps<"tr">;
  onEdit: (rule: Rule) => void;
  onMove: (rule: Rule, to: number) => void;
}

function RuleRow({ place, group, refused, hits, decides, rule, count, row, onEdit, onMove }: RowProps) {
  const t = useText();
  const f = useFirewallText();
  const { make, confirm } = useChanges();
  const { pos, type, action, iface, "kvorum-line": line } = rule;
  const name = f.ruleName(pos);
  const isDeciding = isFrom(decides, place.level, pos);
  const notes = [iface, logs(rule.log) && f.logged, rule.comment];
  const mover = (label: string, to: number) =>
    to !== pos && to >= 0 && to < count ? [{ name: label, refused, run: () => onMove(rule, to) }] : [];
  const remove = () =>
    confirm(place, requests.removeRule(place, group, rule), {
      title: f.removeTitle(name),
      text: f.ruleRemoval,
    });
  const match = (label: string, value = "") => (
    <td data-label={label} data-any={!value} className={value ? undefined : "kv-quiet"}>
      {type === "group" ? "" : value.replaceAll(",", ", ") || f.any}
    </td>
  );
  return (
    <tr {...row} data-enabled={rule.enable === 1} aria-current={isDeciding || undefined}>
      <th scope="row">
        <span className="kv-firewall-rule">
          <input
            type="checkbox"
            aria-label={f.inForce(name)}
            title={refused ?? f.rule.enable}
            checked={rule.enable === 1}
            disabled={refused !== undefined}
            onChange={({ target }) =>
              make(place, requests.changeRule(place, group, rule, { enable: Number(target.checked) }))
            }
          />
          <span className="kv-vmid">{pos}</span>
          {line !== undefined ? (
            <StateText state="offline" text={f.unreadable} />
          ) : type === "group" ? (
            <span>{f.groupRule(action)}</span>
          ) : (
            <Action action={action} direction={type} />
          )}
          {isDeciding && <strong>{f.decides}</strong>}
        </span>
        <span className="kv-firewall-notes kv-quiet">{notes.filter(Boolean).join(" · ")}</span>
      </th>
      {line === undefined ? (
        <>
          {match("", serviceOf(rule, f))}
          {match(f.from, rule.source)}
          {match(f.to, rule.dest)}
        </>
      ) : (
        <td colSpan={3}>
          <span className="kv-mono">{line}</span>
          <Trouble of={rule} />
        </td>
      )}
      {hits && <HitCount count={packetsOf(hits, ({ by }) => isFrom(by, place.level, pos))} />}
      <RowMenu
        name={name}
        actions={[
          { name: t.ha.edit, refused, run: () => onEdit(rule) },
          ...mover(f.move.up, pos - 1),
          ...mover(f.move.down, pos + 1),
          ...(pos > 1 ? mover(f.move.first, 0) : []),
          ...(pos < count - 2 ? mover(f.move.last, count - 1) : []),
          { name: t.account.remove, refused, run: remove },
        ]}
      />
    </tr>
  );
}

/** The last rows, which say what happens to a packet that no rule matches. */
function PolicyRows({ place, hits, decides, policies }: Props & { policies: Options }) {
  const f = useFirewallText();
  const values = optionsForm(place.level, policies);
  const ways = values.policy_forward === "DROP" ? ["in", "out", "forward"] : ["in", "out"];
  return ways.map((way) => {
    const isDeciding = decides?.why === "policy" && decides.direction === way;
    return (
      <tr key={way} aria-current={isDeciding || undefined}>
        <th scope="row">
          <span className="kv-firewall-rule kv-firewall-policy">
            <Action action={values[`policy_${way}`] ?? ""} direction={way} />
            {isDeciding && <strong>{f.decides}</strong>}
          </span>
        </th>
        <td colSpan={3} className="kv-quiet">
          {f.everythingElse}
        </td>
        {hits && (
          <HitCount
            count={packetsOf(hits, ({ by, direction }) => by.why === "policy" && direction === way)}
          />
        )}
        <td />
      </tr>
    );
  });
}

const wordFor = (words: Readonly<Record<string, string>>, code: string) => words[code] ?? code;

/** What a rule does, and in which direction. */
export function Action({ action, direction }: { action: string; direction: string }) {
  const f = useFirewallText();
  return (
    <>
      <StateText state={action === "ACCEPT" ? "online" : "offline"} text={wordFor(f.actions, action)} />{" "}
      <span>{wordFor(f.directions, direction)}</span>
    </>
  );
}

function HitCount({ count }: { count: number | undefined }) {
  const { language } = useLanguage();
  const f = useFirewallText();
  return (
    <td className="kv-number" data-label={`${f.columns.hits}:`} title={f.hitsHint}>
      {count?.toLocaleString(language)}
    </td>
  );
}

function RuleDialog({
  place,
  group,
  cards = [],
  rule,
  count,
}: Props & { rule: Rule | undefined; count: number }) {
  const t = useText();
  const f = useFirewallText();
  const macros = useMacros().data ?? [];
  const allGroups = useGroups().data ?? [];
  const groups = group === undefined ? allGroups.map((each) => each.group) : [];
  return (
    <ChangeDialog
      place={place}
      title={rule ? t.options.editOf(f.ruleName(rule.pos)) : f.addRule}
      submit={rule ? t.ha.save : t.ha.add}
      initial={{ group: groups[0] ?? "", ...ruleForm(rule) }}
      fields={(values) => ruleFields(values, rule, { level: place.level, macros, groups, cards }, f)}
      send={(shown) => {
        const values = ruleParameters(shown, rule, count);
        return rule
          ? requests.changeRule(place, group, rule, values)
          : requests.addRule(place, group, values);
      }}
    >
      {rule?.["kvorum-line"] !== undefined && (
        <Alert isInline variant="warning" title={f.replacesLine}>
          <span className="kv-mono">{rule["kvorum-line"]}</span>
        </Alert>
      )}
      <KnownNames place={place} />
    </ChangeDialog>
  );
}

/** Lets the browser complete the names that a file may use. */
export function KnownNames({ place, only }: { place: Place; only?: "alias" }) {
  const names = useReferences(place.level === "host" ? CLUSTER : place).data ?? [];
  return (
    <datalist id={NAMES_LIST}>
      {names
        .filter(({ type }) => type === (only ?? type))
        .map(({ ref, scope, comment }) => (
          <option key={`${scope}/${ref}`} value={ref} label={comment} />
        ))}
    </datalist>
  );
}
