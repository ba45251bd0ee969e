/** Draws one graph with uPlot. The caption has the newest values, or those under the pointer. */

import { useEffect, useRef, useState } from "react";
import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import type { Sample } from "../api/samples";
import { useLanguage, type Language } from "../i18n/text";
import { bytes, dateAndTime, percent } from "../i18n/units";
import { columnOf, topOf, type Graph, type Unit } from "./model";

const HEIGHT_PX = 150;
const DAY_S = 86_400;
/** These colours can be told apart with any colour vision, on the light and on the dark background. */
const COLOURS = ["#3d8f9e", "#d0801a"];

export function Chart({ graph, samples }: { graph: Graph; samples: readonly Sample[] }) {
  const { t, language } = useLanguage();
  const box = useRef<HTMLDivElement>(null);
  const [pointed, setPointed] = useState<number>();
  useEffect(() => {
    const element = box.current;
    if (!element) return;
    const data: uPlot.AlignedData = [
      samples.map(({ time }) => time),
      ...graph.lines.map((key) => columnOf(samples, key)),
    ];
    const plot = new uPlot(optionsOf(graph, samples, language, element, setPointed), data, element);
    const size = new ResizeObserver(() => plot.setSize({ width: element.clientWidth, height: HEIGHT_PX }));
    size.observe(element);
    // A canvas does not follow the style sheet, so a change of the theme needs a new drawing.
    const theme = new MutationObserver(() => plot.redraw());
    theme.observe(document.documentElement, { attributeFilter: ["class"] });
    return () => {
      size.disconnect();
      theme.disconnect();
      plot.destroy();
    };
  }, [graph, samples, language]);
  const hasValue = (candidate: Sample) => graph.lines.some((key) => typeof candidate[key] === "number");
  const sample = pointed === undefined ? samples.findLast(hasValue) : samples[pointed];
  return (
    <figure aria-label={t.graphs.titles[graph.title]}>
      <figcaption>
        <strong>{t.graphs.titles[graph.title]}</strong>
        {graph.lines.map((key, index) => {
          const value = sample?.[key];
          return (
            <span key={key}>
              <i style={{ background: COLOURS[index] }} /> {t.graphs.lines[key]}{" "}
              {typeof value === "number" ? format(value, graph.unit, language) : "–"}
            </span>
          );
        })}
        <time className="kv-quiet">{sample && dateAndTime(sample.time, language)}</time>
      </figcaption>
      <div ref={box} style={{ height: HEIGHT_PX }} aria-hidden="true" />
    </figure>
  );
}

function format(value: number, unit: Unit, language: Language): string {
  return unit === "share" ? percent(value, language) : bytes(value, language) + (unit === "rate" ? "/s" : "");
}

function optionsOf(
  graph: Graph,
  samples: readonly Sample[],
  language: Language,
  element: HTMLElement,
  onPoint: (index: number | undefined) => void,
): uPlot.Options {
  const top = topOf(graph, samples);
  const axis = {
    stroke: () => getComputedStyle(element).color,
    font: `11px ${getComputedStyle(element).fontFamily}`,
    grid: { stroke: "#88888830", width: 1 },
    ticks: { show: false },
  };
  const timeText = (seconds: number, step: number) =>
    new Date(seconds * 1000).toLocaleString(
      language,
      step < DAY_S
        ? { ...(step >= DAY_S / 4 && { weekday: "short" }), hour: "numeric", minute: "2-digit" }
        : { month: "short", day: "numeric" },
    );
  return {
    width: element.clientWidth,
    height: HEIGHT_PX,
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false } },
    scales: { y: { range: [0, top] } },
    axes: [
      {
        ...axis,
        size: 26,
        space: 90,
        values: (_, splits, __, ___, step) => splits.map((time) => timeText(time, step)),
      },
      {
        ...axis,
        size: 70,
        splits: [0, 1, 2, 3, 4].map((quarter) => (top * quarter) / 4),
        values: (_, splits) => splits.map((value) => format(value, graph.unit, language)),
      },
    ],
    series: [
      {},
      ...graph.lines.map((key, index) => ({
        stroke: COLOURS[index],
        fill: `${COLOURS[index] ?? ""}22`,
        width: 1.5,
        // A single sample makes no line.
        points: { show: columnOf(samples, key).filter((value) => value !== null).length < 3 },
      })),
    ],
    hooks: { setCursor: [({ cursor }) => onPoint(cursor.idx ?? undefined)] },
  };
}
