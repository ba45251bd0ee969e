/** A node's system log, with the newest line first. */

import { useState } from "react";
import { Button } from "@patternfly/react-core";
import { MAX_JOURNAL_LINES, useJournal } from "../api/logs";
import { useRights } from "../api/rights";
import { ReadFailure } from "../errors/Failure";
import { useAdminText } from "../i18n/admin";
import { useText } from "../i18n/text";
import { ForNode } from "../node/ForNode";
import { CheckField } from "../shell/fields";
import { filterRows } from "../shell/listing";
import { Loading } from "../shell/Loading";
import { Panel } from "../shell/parts";
import type { Cluster } from "../tree/model";

const PORTION = 500;

export function JournalTab({ cluster }: { cluster: Cluster }) {
  const may = useRights();
  const nodes = cluster.nodes.filter(({ name }) => may(`/nodes/${name}`, "Sys.Syslog"));
  return <ForNode nodes={nodes}>{(node) => <Journal key={node} node={node} />}</ForNode>;
}

export function Journal({ node }: { node: string }) {
  const t = useText();
  const { logs } = useAdminText();
  const [count, setCount] = useState(PORTION);
  const [filter, setFilter] = useState("");
  const [until, setUntil] = useState("");
  const [follows, setFollows] = useState(true);
  const untilSeconds = Date.parse(until) > 0 ? Date.parse(until) / 1000 : undefined;
  const { data: lines, error, isPending } = useJournal(node, count, untilSeconds, follows);
  const matching = filterRows(lines ?? [], filter, (line) => [line]);
  return (
    <Panel
      title={t.tab.journal}
      aside={<CheckField id="follow" label={logs.follow} checked={follows} onChange={setFollows} />}
    >
      {error && <ReadFailure error={error} />}
      <div className="kv-tools">
        <input
          type="search"
          aria-label={t.lists.filter}
          placeholder={t.lists.filter}
          value={filter}
          onChange={({ target }) => setFilter(target.value)}
        />
        <label>
          {logs.until}
          <input type="datetime-local" value={until} onChange={({ target }) => setUntil(target.value)} />
        </label>
        <span className="kv-quiet" role="status">
          {filter !== "" && lines && t.lists.matching(matching.length, lines.length)}
        </span>
      </div>
      {isPending && <Loading />}
      {lines?.length === 0 && <p className="kv-quiet">{logs.empty}</p>}
      {matching.length > 0 && (
        <div
          className="kv-lines kv-journal"
          role="log"
          aria-live="off"
          aria-label={t.tab.journal}
          tabIndex={0}
        >
          {matching.map((line, index) => (
            <div key={index}>{line}</div>
          ))}
        </div>
      )}
      {lines && lines.length >= count && count < MAX_JOURNAL_LINES && (
        <Button variant="link" onClick={() => setCount(Math.min(MAX_JOURNAL_LINES, count * 2))}>
          {logs.older}
        </Button>
      )}
    </Panel>
  );
}
