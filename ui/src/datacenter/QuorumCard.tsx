/**
 * Explains the quorum in words and with a diagram.
 * The diagram has a mark for each vote and a line at the majority.
 */

import CheckCircleIcon from "@patternfly/react-icons/dist/esm/icons/check-circle-icon";
import ExclamationCircleIcon from "@patternfly/react-icons/dist/esm/icons/exclamation-circle-icon";
import ExclamationTriangleIcon from "@patternfly/react-icons/dist/esm/icons/exclamation-triangle-icon";
import InProgressIcon from "@patternfly/react-icons/dist/esm/icons/in-progress-icon";
import { useClusterStatus, useConfiguredNodes, useQuorum } from "../api/live";
import { withoutQuorumText } from "../ha/model";
import { useArmedNodes } from "../ha/status";
import { useText } from "../i18n/text";
import { Panel } from "../shell/parts";
import type { Cluster } from "../tree/model";
import {
  explainQuorum,
  lossesText,
  lostVoters,
  refusedEdits,
  quorumHealth,
  readQuorum,
  type Quorum,
} from "./quorum";
import { useShortWait } from "./shortWait";

export function useCurrentQuorum(): Quorum {
  const status = useClusterStatus();
  const configured = useConfiguredNodes();
  const answer = useQuorum();
  return readQuorum(status.data ?? [], configured.data ?? [], answer.data ?? null);
}

interface Props {
  quorum: Quorum;
  cluster: Cluster;
}

export function QuorumCard({ quorum, cluster }: Props) {
  const t = useText();
  const lossText = lossesText(quorum, t);
  const [first, ...others] = explainQuorum(quorum, t, cluster);
  const armed = useArmedNodes(cluster);
  const wait = useShortWait();
  const isPlanned =
    quorum.quorate && quorum.present < quorum.expected && lostVoters(quorum, cluster).length === 0;
  const rest = [...(lossText ? [lossText] : []), ...(wait ? [] : others), ...refusedEdits(quorum, t)];
  return (
    <Panel title={t.quorum.title} aside={<QuorumState quorum={quorum} />}>
      <div className="kv-quorum">
        <div className="kv-votes">
          <Marks quorum={quorum} />
          <dl>
            <div>
              <dt>{t.quorum.present}</dt>
              <dd>{quorum.present}</dd>
            </div>
            <div>
              <dt>{t.quorum.needed}</dt>
              <dd>{quorum.needed}</dd>
            </div>
            <div>
              <dt>{t.quorum.expected}</dt>
              <dd>{quorum.expected}</dd>
            </div>
          </dl>
        </div>
        <div className="kv-sentences">
          <p>{wait?.text ?? first}</p>
          {quorumHealth(quorum) !== "fine" && !wait && (
            <p className={armed.length > 0 && !isPlanned ? "kv-bad" : undefined}>
              {withoutQuorumText(armed, t)}
            </p>
          )}
          {rest.map((sentence) => (
            <p key={sentence} className="kv-quiet">
              {sentence}
            </p>
          ))}
        </div>
      </div>
    </Panel>
  );
}

/**
 * The quorum's state.
 * It is green if all is well, amber if one more failure could end quorum, and red without quorum.
 */
export function QuorumState({ quorum }: { quorum: Quorum }) {
  const t = useText();
  const wait = useShortWait();
  const state = wait ? "counting" : quorumHealth(quorum);
  const [icon, text] = {
    fine: [<CheckCircleIcon />, t.quorum.quorate],
    some: [<ExclamationTriangleIcon />, t.quorum.fragile.some],
    none: [<ExclamationTriangleIcon />, t.quorum.fragile.none],
    counting: [<InProgressIcon />, wait?.title],
    lost: [<ExclamationCircleIcon />, t.quorum.lost],
  }[state];
  return (
    <span className="kv-verdict" data-standing={state}>
      {icon} {text}
    </span>
  );
}

function Marks({ quorum }: { quorum: Quorum }) {
  const t = useText();
  const marks = Array.from({ length: quorum.expected }, (_, index) => index);
  return (
    <div
      className="kv-marks"
      role="img"
      aria-label={t.quorum.votes(quorum.present, quorum.expected, quorum.needed)}
    >
      {marks.map((index) => (
        <span key={index} data-present={index < quorum.present} data-last={index === quorum.needed - 1} />
      ))}
    </div>
  );
}
