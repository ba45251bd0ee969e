/** What a view shows until its data has arrived. */

import { ReadFailure } from "../errors/Failure";
import { Placeholder } from "./Placeholder";

/** A placeholder, or the reason why the content does not come. */
export function Loading({ error }: { error?: Error | null }) {
  return error ? <ReadFailure error={error} /> : <Placeholder />;
}
