/** Keeps a stream's most recent events, for browser windows that open later or have missed some. Pure. */

import type { ServerEvent } from "./sse";

const MAX_ENTRIES = 500;

export class Replay {
  /**
   * The events with their ids. An entry may have only an id, so that a window can resume from that id, too.
   */
  private entries: { id: string; event?: ServerEvent }[];

  /** `id` is the event id from which the stream is resumed. */
  constructor(id: string) {
    this.entries = [{ id }];
  }

  /** The most recent event id. */
  get id(): string {
    return this.entries.at(-1)?.id ?? "";
  }

  add(events: readonly ServerEvent[], id: string): void {
    for (const event of events) this.entries.push({ id: event.id, event });
    if (id !== this.id) this.entries.push({ id });
    this.entries.splice(0, this.entries.length - MAX_ENTRIES);
  }

  /**
   * Returns the events after `id`. The caller may already have seen some of them.
   * Like the server, this answers an empty id with `hello`, and an unknown id with `reset`.
   */
  since(id: string): ServerEvent[] {
    if (id === "") return [{ name: "hello", data: "{}", id: this.id }];
    const index = this.entries.findIndex((entry) => entry.id === id);
    if (index < 0) return [{ name: "reset", data: "{}", id: this.id }];
    return this.entries.slice(index + 1).flatMap(({ event }) => event ?? []);
  }
}
