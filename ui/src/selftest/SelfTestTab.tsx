/** Starts a self-test, and shows the last one's table with its failures first. */

import { useState } from "react";
import { Alert } from "@patternfly/react-core";
import { ROOT } from "../api/access";
import { useTasks } from "../api/live";
import { anonymousReport, startSelfTest, useReport, type FailureMode, type Report } from "../api/selftest";
import { useSession } from "../api/session";
import { Failure, ReadFailure } from "../errors/Failure";
import { useSelfTestText } from "../i18n/selftest";
import { useLanguage } from "../i18n/text";
import { dateAndTime } from "../i18n/units";
import { useAttempt } from "../shell/form";
import { Loading } from "../shell/Loading";
import { Act, Panel } from "../shell/parts";
import { saveFile } from "../shell/saveFile";
import { SortedTable } from "../shell/SortedTable";
import { wide } from "../shell/Table";
import { useTaskFocus } from "../tasks/focus";
import { ICONS } from "../tasks/StateMark";
import type { Cluster } from "../tree/model";
import { FailureDialog } from "./FailureDialog";

const RESULTS = ["failed", "not-tested", "passed"] as const;
const STATES = { failed: "failed", "not-tested": "unknown", passed: "ok" } as const;

export function SelfTestTab({ cluster }: { cluster: Cluster }) {
  const { t } = useLanguage();
  const s = useSelfTestText();
  const session = useSession();
  const { follow } = useTaskFocus();
  const { attempt, failure, working } = useAttempt();
  const { data: report, error } = useReport();
  const [mode, setMode] = useState<FailureMode>();
  // The task goes on while the nodes clean up.
  const hasTask = useTasks().data?.some(({ type, endtime }) => type === "selftest" && endtime === undefined);
  const isRunning = Boolean(report?.running) || hasTask;
  if (!report) return error ? <ReadFailure error={error} /> : <Loading />;
  const isRoot = session.state === "in" && session.user === ROOT;
  const refused = !isRoot ? s.rootOnly : isRunning ? s.running : working ? t.loading : undefined;
  const request = report.cut ? s.cut(report.cut) : report.power && s.power(report.power);
  const save = async () => saveFile(new Blob([await anonymousReport()]), "kvorum-selftest.txt");
  return (
    <Panel title={t.tab.selftest}>
      <div className="kv-stack">
        <p className="kv-quiet">{s.intro}</p>
        <div className="kv-actions">
          <Act
            primary
            name={s.start}
            refused={refused}
            onClick={() => void attempt(() => startSelfTest().then(follow))}
          />
          {cluster.nodes.length > 1 &&
            (["outage", "drill", "pull-plug"] as const).map((each) => (
              <Act key={each} name={s.modes[each]} refused={refused} onClick={() => setMode(each)} />
            ))}
          {report.rows.length > 0 && <Act name={s.save} onClick={() => void attempt(save)} />}
        </div>
        <Failure text={failure} />
        {error && <ReadFailure error={error} />}
        {isRunning ? (
          <Alert
            isInline
            isLiveRegion
            component="p"
            variant={request ? "warning" : "info"}
            title={request ?? s.running}
          />
        ) : (
          <Results report={report} />
        )}
      </div>
      {mode && <FailureDialog mode={mode} cluster={cluster} onClose={() => setMode(undefined)} />}
    </Panel>
  );
}

function Results({ report: { rows, started } }: { report: Report }) {
  const { language } = useLanguage();
  const s = useSelfTestText();
  if (started === undefined) return <p>{s.none}</p>;
  const having = (wanted: string) => rows.filter(({ result }) => result === wanted);
  const name = ({ check, subject }: Report["rows"][number]) => s.checks[check] + (subject && ` (${subject})`);
  return (
    <>
      {rows.some(({ code }) => code === "interrupted") && (
        <Alert isInline component="p" variant="warning" title={s.unfinished} />
      )}
      <p>
        {dateAndTime(started, language)}:{" "}
        {RESULTS.map((each) => `${having(each).length} ${s.results[each]}`).join(", ")}
      </p>
      <div>
        <SortedTable
          rows={RESULTS.flatMap(having)}
          hasActions={false}
          columns={[
            [s.columns.check, name],
            [s.columns.node, ({ node }) => node],
            [s.columns.result, ({ result }) => s.results[result]],
            [wide(s.columns.details), s.details],
          ]}
        >
          {(shown) =>
            shown.map((row, index) => (
              <tr key={index}>
                <th scope="row" style={{ whiteSpace: "normal" }}>
                  {name(row)}
                  <div className="kv-narrow kv-quiet">{s.details(row)}</div>
                </th>
                <td>{row.node}</td>
                <td>
                  <span className="kv-mark" data-state={STATES[row.result]}>
                    {ICONS[STATES[row.result]]} {s.results[row.result]}
                  </span>
                </td>
                <td className="kv-wide" style={{ whiteSpace: "normal" }}>
                  {s.details(row)}
                </td>
              </tr>
            ))
          }
        </SortedTable>
      </div>
    </>
  );
}
