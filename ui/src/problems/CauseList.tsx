/** Shows a row for each cause, with its remedy and "I know". Advice and acknowledged causes are folded away. */

import { useState } from "react";
import { Button } from "@patternfly/react-core";
import ExclamationCircleIcon from "@patternfly/react-icons/dist/esm/icons/exclamation-circle-icon";
import ExclamationTriangleIcon from "@patternfly/react-icons/dist/esm/icons/exclamation-triangle-icon";
import InfoCircleIcon from "@patternfly/react-icons/dist/esm/icons/info-circle-icon";
import { acknowledge } from "../api/problems";
import { useRights } from "../api/rights";
import { useSentence } from "../errors/sentences";
import { useLanguage, useText } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { Failure, useAttempt } from "../shell/form";
import { hrefOf, maySee, useRoute } from "../shell/route";
import { useTaskFocus } from "../tasks/focus";
import { labelOf, type Cluster } from "../tree/model";
import { FIRST_COUNT, isAdvice, type Cause } from "./causes";
import { placeOf, remedyOf, type Problem } from "./model";
import { Original } from "./Original";
import { RemedyButton } from "./RemedyButton";

export const ICONS = {
  error: <ExclamationCircleIcon />,
  warning: <ExclamationTriangleIcon />,
  notice: <InfoCircleIcon />,
};
const MAX_NAMED = 6;

export function CauseList({ causes, cluster }: { causes: readonly Cause[]; cluster: Cluster }) {
  const t = useText();
  const [showsAll, setShowsAll] = useState(false);
  const open = causes.filter((cause) => !cause.acknowledged && !isAdvice(cause));
  const advice = causes.filter((cause) => !cause.acknowledged && isAdvice(cause));
  const known = causes.filter(({ acknowledged }) => acknowledged);
  const shown = showsAll ? open : open.slice(0, FIRST_COUNT);
  const list = (rows: readonly Cause[]) => (
    <ul className="kv-problems">
      {rows.map((cause) => (
        <Row key={cause.id} cause={cause} cluster={cluster} />
      ))}
    </ul>
  );
  return (
    <>
      {shown.length > 0 && list(shown)}
      {shown.length < open.length && (
        <Button variant="link" isInline onClick={() => setShowsAll(true)}>
          {t.problems.showAll(open.length)}
        </Button>
      )}
      {advice.length > 0 && (
        <details className="kv-known">
          <summary>{t.problems.advice(advice.length)}</summary>
          {list(advice)}
        </details>
      )}
      {known.length > 0 && (
        <details className="kv-known">
          <summary>{t.problems.known(known.length)}</summary>
          {list(known)}
        </details>
      )}
    </>
  );
}

function Row({ cause, cluster }: { cause: Cause; cluster: Cluster }) {
  const { t, language } = useLanguage();
  const mayAcknowledge =
    useRights()("/", "Sys.Modify") && cluster.quorate && cause.isWhole && !cause.isProgress;
  const { attempt, failure, working } = useAttempt();
  const [isOpen, setOpen] = useState(false);
  const { id, entries, consequences, severity, risksData, acknowledged } = cause;
  const waiting = consequences.filter(({ awaits }) => awaits);
  const all = [...entries, ...consequences];
  // A view that has only consequences names their cause.
  const first = entries[0] ?? (waiting.length > 0 || cause.isProgress ? undefined : consequences[0]);
  // A translation leaves out the server's reason. If that has the code of an error, the page has words for it.
  const reason = first?.original === undefined ? undefined : first.reason;
  const why = useSentence(reason && !(reason.code in t.problemReasons) ? reason : undefined);
  const subject = first && subjectOf(first, cluster);
  const others = listed(entries.slice(1), cluster, subject);
  const hasMore = all.length > (first ? 1 : 0);
  const namesNodes =
    cluster.nodes.length > 1 &&
    !first?.values.nodes &&
    (first?.object.type === "storage" || first?.object.type === "cluster");
  return (
    <li>
      <span data-severity={severity}>
        {ICONS[severity]}
        <span className="kv-sr">{t.problems.severities[severity]}</span>
      </span>
      <div>
        {first && (
          <p>
            {first.message} {why} {others && t.problems.likewise(others)}
          </p>
        )}
        {waiting[0]?.awaits && <p>{t.problems.noReplica(listed(waiting, cluster), waiting[0].awaits)}</p>}
        {!first && cause.isProgress && <p>{t.outage.back(id.slice(id.indexOf(":") + 1))}</p>}
        {first && (
          <p className="kv-quiet">
            {risksData && !waiting.length && <strong>{t.problems.risksData}. </strong>}
            {namesNodes && first.nodes.length > 0 && `${t.problems.affected(first.nodes.join(", "))} `}
            {first.remedy}
          </p>
        )}
        <Original text={first?.original} />
        {acknowledged && (
          <p className="kv-quiet">
            {t.problems.knownBy(acknowledged.user ?? "", dateAndTime(acknowledged.time, language))}
          </p>
        )}
        {hasMore && (
          <details onToggle={(event) => setOpen(event.currentTarget.open)}>
            <summary>{consequences.length > 0 ? t.problems.details : t.problems.entries(all.length)}</summary>
            {isOpen && (
              <ul className="kv-problems">
                {all.map((problem) => (
                  <li key={`${problem.original ?? problem.message} ${problem.nodes.join()}`}>
                    <div>
                      <p>{problem.message}</p>
                      <Original text={problem.original} />
                    </div>
                    <span className="kv-inline">
                      {!problem.consequence && <Ways problem={problem} cluster={cluster} />}
                    </span>
                  </li>
                ))}
              </ul>
            )}
          </details>
        )}
        <Failure text={failure} />
      </div>
      <span className="kv-inline">
        {first && <Ways problem={first} cluster={cluster} subject={others ? subject : undefined} />}
        {mayAcknowledge && (
          <Button
            variant="link"
            isInline
            isAriaDisabled={working}
            onClick={() => void attempt(() => acknowledge(id, acknowledged !== undefined))}
          >
            {acknowledged ? t.problems.unknow : t.problems.know}
          </Button>
        )}
      </span>
    </li>
  );
}

interface WaysProps {
  problem: Problem;
  cluster: Cluster;
  subject?: string | undefined;
}

/** The button that mends a problem, and the link to the view where the user can look into it. */
function Ways({ problem, cluster, subject }: WaysProps) {
  const t = useText();
  const here = hrefOf(useRoute());
  const may = useRights();
  const { show } = useTaskFocus();
  const upid = String(problem.values.upid ?? "");
  const [place, remedy] = [placeOf(problem, cluster), remedyOf(problem, cluster)];
  return (
    <>
      {remedy && <RemedyButton key={subject} remedy={remedy} cluster={cluster} subject={subject} />}
      {upid && may(`/nodes/${upid.split(":")[1] ?? ""}`, "Sys.Audit") && (
        <Button variant="link" isInline onClick={() => show(upid)}>
          {t.problems.log}
        </Button>
      )}
      {place && hrefOf(place) !== here && (place.view === "storage" || maySee(place, may)) && (
        <a href={hrefOf(place)}>{t.problems.show}</a>
      )}
    </>
  );
}

/** Returns the guest or the node that tells a problem from the others of its cause. */
function subjectOf({ object, values, nodes }: Problem, cluster: Cluster): string {
  if (object.type === "node") return object.id;
  if (object.type !== "guest") return String(values.job ?? values.node ?? nodes.join(", "));
  const guest = cluster.guests.find(({ vmid }) => String(vmid) === object.id);
  return guest ? labelOf(guest) : object.id;
}

/** Names the subjects of the first few problems, apart from `except`. */
function listed(problems: readonly Problem[], cluster: Cluster, except?: string): string {
  const names = [...new Set(problems.map((each) => subjectOf(each, cluster)))].filter(
    (name) => name !== except,
  );
  const more = names.length > MAX_NAMED ? [`… (+${names.length - MAX_NAMED})`] : [];
  return [...names.slice(0, MAX_NAMED), ...more].join(", ");
}
