/** Grey lines in the place of content that has not arrived yet. */

import { useText } from "../i18n/text";

// later.tsx uses this. It can't use Loading, because the display of errors imports later.tsx.
export function Placeholder() {
  return <div className="kv-loading" role="progressbar" aria-label={useText().loading} />;
}
