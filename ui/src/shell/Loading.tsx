/** What a view shows until its data has arrived. */

import { ReadFailure } from "../errors/Failure";
import { useText } from "../i18n/text";

/** Grey lines in the place of the content, or the reason why the content does not come. */
export function Loading({ error }: { error?: Error | null }) {
  const t = useText();
  if (error) return <ReadFailure error={error} />;
  return <div className="kv-loading" role="progressbar" aria-label={t.loading} />;
}
