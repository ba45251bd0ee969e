/** A small graph of the last day for a table's row. It asks for its samples only once it is in view. */

import { useEffect, useRef, useState } from "react";
import { useSamples, type Column, type SampledPath } from "../api/samples";
import { useLanguage } from "../i18n/text";
import { percent } from "../i18n/units";
import { outlineOf, sharesOf } from "./model";

interface Props {
  /** The API path of the node or storage. */
  path: SampledPath;
  column: Column;
  /** The column with the capacity. Without one, the values are shares. */
  capacity?: Column;
}

export function DayGraph(props: Props) {
  const box = useRef<HTMLDivElement>(null);
  const [wasSeen, setSeen] = useState(false);
  useEffect(() => {
    const observer = new IntersectionObserver((entries) => {
      if (entries.some(({ isIntersecting }) => isIntersecting)) setSeen(true);
    });
    if (box.current) observer.observe(box.current);
    return () => observer.disconnect();
  }, []);
  return (
    <div className="kv-day" ref={box}>
      {wasSeen && <Area {...props} />}
    </div>
  );
}

function Area({ path, column, capacity }: Props) {
  const { t, language } = useLanguage();
  const { data, isPlaceholderData } = useSamples(path, "day");
  const shares = sharesOf(isPlaceholderData ? [] : (data ?? []), column, capacity);
  const known = shares.filter((share) => share !== null);
  if (known.length === 0) return null;
  const label = t.graphs.dayPeak(percent(Math.max(...known), language));
  return (
    <svg role="img" aria-label={label} viewBox={`0 0 ${shares.length} 100`} preserveAspectRatio="none">
      <title>{label}</title>
      <path d={outlineOf(shares)} />
    </svg>
  );
}
