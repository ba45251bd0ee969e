/** The list of problems: on the overview, as a count in the masthead, and in the view of one object. */

import { useState } from "react";
import { Button } from "@patternfly/react-core";
import CheckCircleIcon from "@patternfly/react-icons/dist/esm/icons/check-circle-icon";
import ExclamationCircleIcon from "@patternfly/react-icons/dist/esm/icons/exclamation-circle-icon";
import ExclamationTriangleIcon from "@patternfly/react-icons/dist/esm/icons/exclamation-triangle-icon";
import InfoCircleIcon from "@patternfly/react-icons/dist/esm/icons/info-circle-icon";
import { checkProblems, type Problem } from "../api/problems";
import { useRights } from "../api/rights";
import { useSilent } from "../api/stream";
import { useText } from "../i18n/text";
import { Failure, useAttempt } from "../shell/form";
import { Act, Panel } from "../shell/parts";
import { hrefOf, maySee, useRoute } from "../shell/route";
import type { Cluster } from "../tree/model";
import { placeOf, remedyOf, urgent } from "./model";
import { RemedyButton } from "./RemedyButton";
import { useProblems } from "./useProblems";

const ICONS = {
  error: <ExclamationCircleIcon />,
  warning: <ExclamationTriangleIcon />,
  notice: <InfoCircleIcon />,
};
const FIRST_COUNT = 6;

export function ProblemsPanel({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const { problems, isKnown, isPending, error } = useProblems(cluster);
  const silent = useSilent();
  const mayCheck = useRights()("/", "Sys.Audit");
  const { failure, working, attempt } = useAttempt();
  const count = urgent(problems).length;
  const worst = cluster.quorate ? urgent(problems)[0]?.severity : "error";
  const isWell = isKnown && !silent && worst === undefined;
  const verdict = () => {
    if (!cluster.quorate) return t.problems.readOnly;
    if (count > 0) return t.problems.count(count);
    if (isWell) return t.problems.none;
    return isPending ? t.loading : t.problems.unknown;
  };
  return (
    <section className="kv-panel kv-health" aria-label={t.problems.title}>
      <header>
        <h2 data-severity={worst ?? (isWell ? "none" : "notice")}>
          {isWell ? <CheckCircleIcon /> : ICONS[worst ?? "notice"]} {verdict()}
        </h2>
        {mayCheck && (
          <Act
            name={t.problems.check}
            refused={working ? t.loading : undefined}
            onClick={() => void attempt(checkProblems)}
          />
        )}
      </header>
      <Failure text={failure} />
      {error && <p className="kv-quiet">{error.message}</p>}
      <ProblemList problems={problems} cluster={cluster} />
    </section>
  );
}

/** The problems of one node, storage or guest. Renders nothing if there are none. */
export function ProblemsOf({ object, cluster }: { object: Problem["object"]; cluster: Cluster }) {
  const t = useText();
  const problems = useProblems(cluster).problems.filter(
    (problem) => problem.object.type === object.type && problem.object.id === object.id,
  );
  return problems.length === 0 ? null : (
    <Panel title={t.problems.title}>
      <ProblemList problems={problems} cluster={cluster} />
    </Panel>
  );
}

/** The number of urgent problems, as a link to the overview. Renders nothing if there are none. */
export function ProblemCount({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const problems = urgent(useProblems(cluster).problems);
  const severity = problems[0]?.severity;
  if (severity === undefined) return null;
  const label = t.problems.count(problems.length);
  return (
    <a
      className="kv-problem-count"
      data-level={severity}
      href={hrefOf({ view: "datacenter" })}
      aria-label={label}
      title={label}
    >
      {ICONS[severity]} {problems.length}
    </a>
  );
}

function ProblemList({ problems, cluster }: { problems: readonly Problem[]; cluster: Cluster }) {
  const t = useText();
  const [showsAll, setShowsAll] = useState(false);
  if (problems.length === 0) return null;
  const shown = showsAll ? problems : problems.slice(0, FIRST_COUNT);
  return (
    <>
      <ul className="kv-problems">
        {shown.map((problem) => (
          <Entry key={`${problem.code} ${problem.message}`} problem={problem} cluster={cluster} />
        ))}
      </ul>
      {shown.length < problems.length && (
        <Button variant="link" isInline onClick={() => setShowsAll(true)}>
          {t.problems.showAll(problems.length)}
        </Button>
      )}
    </>
  );
}

function Entry({ problem, cluster }: { problem: Problem; cluster: Cluster }) {
  const t = useText();
  const here = hrefOf(useRoute());
  const may = useRights();
  const { severity, message, remedy, object, nodes } = problem;
  const [place, action] = [placeOf(problem, cluster), remedyOf(problem, cluster)];
  const namesNodes =
    cluster.nodes.length > 1 && nodes.length > 0 && (object.type === "storage" || object.type === "cluster");
  return (
    <li>
      <span data-severity={severity}>
        {ICONS[severity]}
        <span className="kv-sr">{t.problems.severities[severity]}</span>
      </span>
      <div>
        <p>{message}</p>
        <p className="kv-quiet">
          {namesNodes && `${t.problems.affected(nodes.join(", "))} `}
          {remedy}
        </p>
      </div>
      <span className="kv-inline">
        {action && <RemedyButton remedy={action} cluster={cluster} />}
        {place && hrefOf(place) !== here && (place.view === "storage" || maySee(place, may)) && (
          <a href={hrefOf(place)}>{t.problems.show}</a>
        )}
      </span>
    </li>
  );
}
