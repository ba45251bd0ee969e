/** Shows the recorded usage of a guest, node or storage for a period that the user chooses. */

import { useState } from "react";
import { TIMEFRAMES, useSamples, type SampledPath, type Timeframe } from "../api/samples";
import { useText } from "../i18n/text";
import { Panel } from "../shell/parts";
import { Chart } from "./Chart";
import { GRAPHS } from "./model";
import "./graphs.css";

interface Props {
  kind: keyof typeof GRAPHS;
  /** The API path of the guest, node or storage. */
  path: SampledPath;
  /** Whether to draw nothing yet. */
  waits?: boolean;
}

export function GraphsPanel({ kind, path, waits = false }: Props) {
  const t = useText();
  const [timeframe, setTimeframe] = useState<Timeframe>("hour");
  const { data: samples, error } = useSamples(path, timeframe);
  const data = waits ? undefined : samples;
  const graphs = GRAPHS[kind];
  const hasValues = data?.some((sample) =>
    graphs.some(({ lines }) => lines.some((key) => typeof sample[key] === "number")),
  );
  return (
    <Panel
      title={t.graphs.title}
      aside={
        <div className="kv-periods" role="group" aria-label={t.graphs.period}>
          {TIMEFRAMES.map((name) => (
            <button
              key={name}
              type="button"
              aria-pressed={name === timeframe}
              onClick={() => setTimeframe(name)}
            >
              {t.graphs.periods[name]}
            </button>
          ))}
        </div>
      }
    >
      {data && hasValues && !error ? (
        <div className="kv-charts">
          {graphs.map((graph) => (
            <Chart key={graph.title} graph={graph} samples={data} />
          ))}
        </div>
      ) : (
        <p className="kv-quiet">{error?.message ?? (data ? t.graphs.empty : t.loading)}</p>
      )}
    </Panel>
  );
}
