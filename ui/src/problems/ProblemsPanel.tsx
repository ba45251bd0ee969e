/** The list of problems: on the overview, as a count in the masthead, and in the view of one object. */

import CheckCircleIcon from "@patternfly/react-icons/dist/esm/icons/check-circle-icon";
import { checkProblems, type Problem } from "../api/problems";
import { useRights } from "../api/rights";
import { useSilent } from "../api/stream";
import { useShortWait } from "../datacenter/shortWait";
import { useText } from "../i18n/text";
import { Failure, useAttempt } from "../shell/form";
import { Act, Panel } from "../shell/parts";
import { hrefOf } from "../shell/route";
import type { Cluster } from "../tree/model";
import { CauseList, ICONS } from "./CauseList";
import { isAdvice, narrowed, urgent, worstOf } from "./causes";
import { useProblems } from "./useProblems";

export function ProblemsPanel({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const { causes, isKnown, isPending, error } = useProblems(cluster);
  const silent = useSilent();
  const mayCheck = useRights()("/", "Sys.Audit");
  const { failure, working, attempt } = useAttempt();
  const count = urgent(causes).length;
  const wait = useShortWait();
  const worst = cluster.quorate || wait ? worstOf(urgent(causes)) : "error";
  const isCalm = isKnown && !wait && !silent && worst === undefined;
  const isWell = isCalm && causes.every(isAdvice);
  const verdict = () => {
    if (!cluster.quorate && !wait) return t.problems.readOnly;
    if (count > 0) return t.problems.count(count);
    if (wait) return wait.title;
    if (isWell) return t.problems.none;
    if (isCalm) return t.problems.onlyKnown;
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
      <CauseList causes={causes} cluster={cluster} />
    </section>
  );
}

/** The problems of one node, storage or guest. Renders nothing if there are none. */
export function ProblemsOf({ object, cluster }: { object: Problem["object"]; cluster: Cluster }) {
  const t = useText();
  const causes = narrowed(
    useProblems(cluster).causes,
    (each) => each.object.type === object.type && each.object.id === object.id,
  );
  return causes.length === 0 ? null : (
    <Panel title={t.problems.title}>
      <CauseList causes={causes} cluster={cluster} />
    </Panel>
  );
}

/** The number of urgent problems, as a link to the overview. Renders nothing if there are none. */
export function ProblemCount({ cluster }: { cluster: Cluster }) {
  const t = useText();
  const problems = urgent(useProblems(cluster).causes);
  const severity = worstOf(problems);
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
