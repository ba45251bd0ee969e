/** Shows the end of a container's output as it grows. */

import { useConsoleLog } from "../api/containers";
import { ReadFailure } from "../errors/Failure";
import { useContainerText } from "../i18n/containers";
import { useText } from "../i18n/text";
import { Loading } from "../shell/Loading";
import { Panel } from "../shell/parts";
import { useFollowEnd } from "../tasks/useFollowEnd";
import type { Guest } from "../tree/model";

export function LogTab({ guest }: { guest: Guest }) {
  const t = useText();
  const { data, error } = useConsoleLog(guest);
  if (data === undefined) return <Loading error={error} />;
  return (
    <Panel title={t.tab.output}>
      {error && <ReadFailure error={error} />}
      <Output text={data.text} label={t.tab.output} />
    </Panel>
  );
}

function Output({ text, label }: { text: string; label: string }) {
  const c = useContainerText();
  const box = useFollowEnd(text);
  return (
    <div className="kv-lines kv-console-log" role="log" aria-label={label} tabIndex={0} ref={box}>
      {text || <span className="kv-quiet">{c.noOutput}</span>}
    </div>
  );
}
