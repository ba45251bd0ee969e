/** The tiles of the overview. Each tile has one total, and leads to its details. */

import type { ReactNode } from "react";
import { useOverviewVerdicts } from "../api/verdicts";
import { useLanguage } from "../i18n/text";
import { bytes, percent } from "../i18n/units";
import { usePossible } from "../problems/useProblems";
import { Usage } from "../shell/parts";
import { hrefOf, type Tab } from "../shell/route";
import { shownNodeState, shownState, type Cluster } from "../tree/model";
import { QuorumState, useCurrentQuorum } from "./QuorumCard";
import { countedGuests, protectionOf, totalsOf, type Share } from "./totals";

export function TotalTiles({ cluster }: { cluster: Cluster }) {
  const { t } = useLanguage();
  const { guests, nodes } = totalsOf(cluster);
  const quorum = useCurrentQuorum();
  const possible = usePossible(cluster);
  const { data, error } = useOverviewVerdicts();
  const safe = data && !error ? protectionOf(data) : undefined;
  const states = countedGuests(cluster).map(shownState);
  const missing = cluster.nodes
    .filter((node) => ["offline", "unknown"].includes(shownNodeState(node)))
    .map(({ name }) => name);
  // A guest that is new on a healthy node is unknown for a moment, too.
  const down = countedGuests(cluster).filter(
    (guest) => shownState(guest) === "crashed" || (guest.state === "unknown" && missing.includes(guest.node)),
  ).length;
  const stopped = states.filter((state) => state === "stopped").length;
  const ratio = ({ used, total }: Share) => t.totals.ratio(used, total);
  return (
    <section className="kv-totals kv-answers" aria-label={t.totals.title}>
      <Answer
        tab="guests"
        figure={ratio(guests)}
        word={t.totals.running}
        severity={down > 0 ? "error" : undefined}
      >
        {down > 0 ? t.totals.down(down) : stopped > 0 && t.totals.stopped(stopped)}
      </Answer>
      <Answer
        tab="coverage"
        figure={safe ? ratio(safe) : "–"}
        word={t.totals.protected}
        severity={safe?.severity}
      >
        {error && t.unknown}
      </Answer>
      <Answer
        tab={cluster.name === undefined && possible.root ? "cluster" : "nodes"}
        figure={ratio(nodes)}
        word={t.totals.online}
        severity={missing.length > 0 ? "error" : undefined}
      >
        {cluster.name === undefined ? (
          possible.root && <span className="kv-link">{t.totals.formCluster}</span>
        ) : (
          <QuorumState quorum={quorum} />
        )}
      </Answer>
    </section>
  );
}

interface AnswerProps {
  tab: Tab<"datacenter">;
  figure: string;
  word: string;
  severity: string | undefined;
  children: ReactNode;
}

function Answer({ tab, figure, word, severity, children }: AnswerProps) {
  return (
    <a href={hrefOf({ view: "datacenter", tab })}>
      <span>
        <strong data-severity={severity}>{figure}</strong> {word}
      </span>{" "}
      <small className="kv-quiet">{children}</small>
    </a>
  );
}

export function LoadTiles({ cluster }: { cluster: Cluster }) {
  const { t, language } = useLanguage();
  const { cpus, memory, storage } = totalsOf(cluster);
  const ofBytes = ({ total }: Share) => t.totals.of(bytes(total, language));
  return (
    <section className="kv-totals" aria-label={t.totals.load}>
      <UsageTile name={t.totals.processors} tab="nodes" share={cpus} text={t.totals.cpus(cpus.total)} />
      <UsageTile name={t.fact.memory} tab="nodes" share={memory} text={ofBytes(memory)} />
      <UsageTile name={t.totals.storage} tab="storage" share={storage} text={ofBytes(storage)} />
    </section>
  );
}

interface TileProps {
  name: string;
  tab: Tab<"datacenter">;
}

function UsageTile({ share: { used, total }, text, ...tile }: TileProps & { share: Share; text: string }) {
  const { t, language } = useLanguage();
  return (
    <Tile {...tile} figure={total > 0 ? percent(used / total, language) : "–"}>
      {total > 0 ? <Usage name={tile.name} share={used / total} text={text} /> : t.unknown}
    </Tile>
  );
}

function Tile({ name, tab, figure, children }: TileProps & { figure: ReactNode; children: ReactNode }) {
  return (
    <a href={hrefOf({ view: "datacenter", tab })}>
      <span className="kv-quiet">{name}</span> <strong>{figure}</strong> <small>{children}</small>
    </a>
  );
}
