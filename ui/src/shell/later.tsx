/**
 * Loads parts of the page lazily.
 * A part's code is fetched when the part is first opened, or earlier if the page is idle.
 */

import { lazy, Suspense, useState, type ComponentType } from "react";
import { Boundary, NotLoaded } from "./Boundary";
import { Placeholder } from "./Placeholder";

type Load<P> = () => Promise<ComponentType<P>>;

const loaders: (() => Promise<unknown>)[] = [];
const IDLE_MS = 2000;

/**
 * Returns a lazily loaded view.
 * It shows a placeholder while it loads, and an error with a reload button if loading fails.
 */
export function laterView<P extends object>(load: Load<P>): ComponentType<P> {
  const getComponent = registerLazy(load);
  return function Later(props: P) {
    const [Part] = useState(getComponent);
    return (
      <Boundary>
        <Suspense fallback={<Placeholder />}>
          <Part {...props} />
        </Suspense>
      </Boundary>
    );
  };
}

/** Returns a lazily loaded dialog. */
export function laterDialog<P extends { onClose: () => void }>(load: Load<P>): ComponentType<P> {
  const getComponent = registerLazy(load);
  return function Later(props: P) {
    const [Part] = useState(getComponent);
    return (
      <Boundary onClose={props.onClose}>
        <Suspense fallback={null}>
          <Part {...props} />
        </Suspense>
      </Boundary>
    );
  };
}

/**
 * Registers a dynamic import that is not a view or dialog, so that it is also prefetched when the page is
 * idle.
 */
export function alsoLater(load: () => Promise<unknown>): void {
  loaders.push(load);
}

/**
 * Prefetches the code of all lazy parts, one after another. This keeps unopened views working after the node
 * is upgraded or goes offline. Returns a function that cancels the prefetching.
 */
export function fetchWhenIdle(): () => void {
  let active = true;
  const timer = setTimeout(() => {
    void (async () => {
      for (const load of loaders) {
        if (!active) return;
        await load().catch(() => undefined); // The part shows the error when it is opened.
      }
    })();
  }, IDLE_MS);
  return () => {
    active = false;
    clearTimeout(timer);
  };
}

/**
 * Registers a part for prefetching, and returns a function that gives its lazy component.
 * If loading fails, the page tries again the next time the user opens the part.
 */
function registerLazy<P>(load: Load<P>): () => ComponentType<P> {
  // A lazy component suspends once even if its code is there, and React then shows the placeholder for 300 ms.
  const loadAndKeep = async () => (Part = await load());
  loaders.push(loadAndKeep);
  const createLazy = (): ComponentType<P> =>
    lazy(async () => {
      try {
        return { default: await loadAndKeep() };
      } catch {
        Part = createLazy();
        throw new NotLoaded();
      }
    });
  let Part = createLazy();
  return () => Part;
}
