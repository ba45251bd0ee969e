/** Sends many requests, a few at a time. */

/** A browser opens six connections to a server. The others must stay free for what the user waits for. */
const AT_ONCE = 3;

/** Like `Promise.allSettled(items.map(request))`, but with at most `AT_ONCE` requests under way. */
export async function inTurns<Item, T>(
  items: readonly Item[],
  request: (item: Item) => Promise<T>,
): Promise<PromiseSettledResult<T>[]> {
  const results: PromiseSettledResult<T>[] = [];
  const waiting = items.entries();
  const work = async () => {
    for (const [index, item] of waiting) [results[index]] = await Promise.allSettled([request(item)]);
  };
  await Promise.all(Array.from({ length: AT_ONCE }, work));
  return results;
}
