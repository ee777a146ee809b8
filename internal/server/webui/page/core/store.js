// State that several components share.

import { useLayoutEffect, useState } from "../lib/hooks.js";

/**
 * A Store has a value, and renders the components that use it when the value is set.
 * @template T
 */
export class Store {
  /** @type {Set<() => void>} */
  listeners = new Set();

  /** @param {T} value */
  constructor(value) {
    this.value = value;
  }

  /** @param {T} value */
  set(value) {
    this.value = value;
    for (const listener of this.listeners) listener();
  }
}

/**
 * @template T
 * @param {Store<T>} store
 */
export function useStore(store) {
  const [, render] = useState({});
  const rendered = store.value;
  useLayoutEffect(() => {
    const listener = () => render({});
    store.listeners.add(listener);
    if (store.value !== rendered) listener();
    return () => void store.listeners.delete(listener);
  }, [store]);
  return rendered;
}
