/**
 * The table of the cluster's nodes.
 * It shows each node's state, votes, link addresses, link quality and clock offset.
 */

import { Button, Tooltip } from "@patternfly/react-core";
import PencilIcon from "@patternfly/react-icons/dist/esm/icons/pencil-alt-icon";
import { useLinks } from "../api/live";
import { useLanguage, useText } from "../i18n/text";
import { decimal } from "../i18n/units";
import { Act } from "../shell/parts";
import { hrefOf } from "../shell/route";
import { Table } from "../shell/Table";
import { NodeStateText, StateText } from "../tree/icons";
import { isLost, type Node } from "../tree/model";
import { clockAhead, linkState, type LinkState } from "./linkStates";
import { linkNumbers, type Member } from "./members";

interface Props {
  members: Member[];
  nodes: readonly Node[];
  refused: string | undefined;
  onVotes: (member: Member) => void;
  onRemove: (member: Member) => void;
}

function MemberState({ member, nodes }: { member: Member; nodes: readonly Node[] }) {
  const t = useText();
  const node = nodes.find(({ name }) => name === member.name);
  return node ? (
    <NodeStateText node={node} />
  ) : (
    <StateText state={member.state} text={t.state[member.state]} />
  );
}

export function MembersTable({ members, nodes, refused, onVotes, onRemove }: Props) {
  const t = useText();
  const links = linkNumbers(members);
  const linkReports = useLinks().data ?? null;
  const lost = nodes.filter(isLost).map(({ name }) => name);
  const local = members.find((member) => member.local)?.name ?? "";
  const removalRefusal = (member: Member): string | undefined => {
    if (member.local) return t.removal.isLocal;
    return refused ?? (member.state === "online" ? t.removal.isRunning(member.name) : undefined);
  };
  return (
    <Table
      look="kv-members"
      columns={[
        t.column.name,
        t.column.state,
        { name: t.column.id, className: "kv-number kv-wide" },
        { name: t.column.votes, className: "kv-vote" },
        ...links.map((link) => t.cluster.link(link)),
        { name: t.column.clock, className: "kv-number kv-wide" },
      ]}
    >
      {members.map((member) => (
        <tr key={member.name}>
          <th scope="row">
            <a href={hrefOf({ view: "node", node: member.name })}>{member.name}</a>
            {member.local && <span className="kv-quiet kv-wide"> ({t.cluster.local})</span>}
          </th>
          <td>
            <MemberState member={member} nodes={nodes} />
          </td>
          <td className="kv-number kv-wide">{member.id}</td>
          <td className="kv-vote">
            {member.votes}
            <IconButton
              name={t.votes.change(member.name)}
              icon={<PencilIcon />}
              refused={refused}
              onClick={() => onVotes(member)}
            />
          </td>
          {links.map((link) => (
            <td key={link} className="kv-mono">
              {member.addresses.get(link)}
              <LinkNote state={linkState(linkReports, member.name, link, lost)} />
            </td>
          ))}
          <td className="kv-number kv-wide">
            <ClockNote ms={member.local ? undefined : clockAhead(linkReports, local, member.name)} />
          </td>
          <td className="kv-acts">
            <Act
              name={t.account.remove}
              label={t.removal.open(member.name)}
              refused={removalRefusal(member)}
              onClick={() => onRemove(member)}
            />
          </td>
        </tr>
      ))}
    </Table>
  );
}

function LinkNote({ state }: { state: LinkState | undefined }) {
  const { t, language } = useLanguage();
  if (state === undefined) return null;
  const isDegraded = state.down.length > 0 || state.lossPercent !== undefined;
  const notes = [
    ...(state.down.length > 0 ? [t.cluster.down(state.down.join(", "))] : []),
    ...(state.lossPercent !== undefined ? [t.cluster.loss(Math.round(state.lossPercent))] : []),
    ...(state.latencyMs !== undefined ? [`${decimal(state.latencyMs, 1, language)} ms`] : []),
  ];
  return <span className={isDegraded ? "kv-note kv-bad" : "kv-note kv-quiet"}>{notes.join(" · ")}</span>;
}

/**
 * Shows a clock's offset.
 * One second or more is highlighted, because tickets and certificates depend on the time.
 */
function ClockNote({ ms }: { ms: number | undefined }) {
  const { language } = useLanguage();
  if (ms === undefined) return null;
  const isLarge = Math.abs(ms) >= 1000;
  const text = isLarge ? `${decimal(ms / 1000, 1, language)} s` : `${Math.round(ms)} ms`;
  return <span className={isLarge ? "kv-bad" : "kv-quiet"}>{ms > 0 ? `+${text}` : text}</span>;
}

interface IconButtonProps {
  name: string;
  icon: React.ReactNode;
  refused: string | undefined;
  onClick: () => void;
}

function IconButton({ name, icon, refused, onClick }: IconButtonProps) {
  return (
    <Tooltip content={refused ?? name}>
      <Button
        size="sm"
        variant="plain"
        aria-label={name}
        isAriaDisabled={refused !== undefined}
        icon={icon}
        onClick={refused === undefined ? onClick : undefined}
      />
    </Tooltip>
  );
}
