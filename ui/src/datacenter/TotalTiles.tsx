/** The tiles at the top of the overview. Each tile has one total, and leads to its details. */

import type { ReactNode } from "react";
import { useLanguage } from "../i18n/text";
import { bytes, percent } from "../i18n/units";
import { Usage } from "../shell/parts";
import { hrefOf, type Tab } from "../shell/route";
import type { Cluster } from "../tree/model";
import { totalsOf, type Share } from "./totals";

export function TotalTiles({ cluster }: { cluster: Cluster }) {
  const { t, language } = useLanguage();
  const { guests, nodes, cpus, memory, storage } = totalsOf(cluster);
  const ofBytes = ({ total }: Share) => t.totals.of(bytes(total, language));
  const offline = nodes.total - nodes.used;
  return (
    <section className="kv-totals" aria-label={t.totals.title}>
      <Tile name={t.guests} tab="guests" figure={guests.total}>
        {t.totals.running(guests.used)}
      </Tile>
      {cluster.name === undefined ? (
        <Tile name={t.nodes} tab="cluster" figure={nodes.total}>
          <span className="kv-link">{t.totals.formCluster}</span>
        </Tile>
      ) : (
        <Tile name={t.nodes} tab="nodes" figure={nodes.total}>
          {offline > 0 ? (
            <span className="kv-bad">{t.totals.offline(offline)}</span>
          ) : (
            t.totals.online(nodes.used)
          )}
        </Tile>
      )}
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
