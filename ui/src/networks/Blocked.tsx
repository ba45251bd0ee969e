/** Names the firewall's rule that blocks a port forward, if there is one. */

import { useForwards, type Forward } from "../api/networks";
import { useSentence } from "../errors/sentences";

/** Only the list of all forwards has the verdict, so a network's own row is looked up there. */
export function Blocked({ forward: { port, protocol } }: { forward: Forward }) {
  const listed = useForwards().data?.find((each) => each.port === port && each.protocol === protocol);
  const text = useSentence(listed?.["blocked-cause"]) ?? listed?.blocked;
  return text && <div className="kv-bad kv-trouble kv-fault">{text}</div>;
}
