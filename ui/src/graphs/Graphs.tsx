/** The panel with the graphs of a guest, node or storage. Its code and the chart library are loaded lazily. */

import { laterView } from "../shell/later";

export const Graphs = laterView(async () => (await import("./GraphsPanel")).GraphsPanel);
