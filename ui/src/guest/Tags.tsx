/** A guest's tags as coloured labels. */

import type { CSSProperties } from "react";
import type { Guest } from "../tree/model";
import { hueOf, splitTags } from "./tagList";

/** `asDots` draws only the colours, where there is no room for the names. */
export function Tags({ guest, asDots = false }: { guest: Guest; asDots?: boolean }) {
  const tags = splitTags(guest.resource.tags);
  return tags.length === 0 ? null : (
    <span className="kv-tags" data-dots={asDots}>
      {tags.map((tag) => (
        <span key={tag} title={tag} style={{ "--kv-hue": hueOf(tag) } as CSSProperties}>
          {asDots || tag}
        </span>
      ))}
    </span>
  );
}
