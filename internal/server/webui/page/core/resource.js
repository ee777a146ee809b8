// Keeps the data that the page shows up to date.
//
// A source is loaded only while a component uses it and the page is visible. It is polled, because a member that falls
// silent sends no event. The pause between two loads grows with the number of objects, so the cost of an idle page does not
// grow with the cluster. An event shortens the pause, and an action of this page ends it.

import { useLayoutEffect } from "../lib/hooks.js";
import { APIError, asAPIError, get, getIfPresent, openSockets } from "./api.js";
import { Store, useStore } from "./store.js";

/**
 * @template T
 * @typedef {object} Source
 * @property {string} key identifies the data
 * @property {(previous: T | undefined) => Promise<T>} load
 * @property {number} seconds the pause between two loads of up to objectsPerPause objects; with Infinity, only actions reload
 * @property {number} [objects] the number of objects that determines the pause; the default is the length of the loaded list
 * @property {boolean} [ignoresEvents]
 */

/**
 * A Resource is loading without a value and an error, has failed with only an error, and is stale with both. It keeps its last value
 * after an error, unless the object is gone or forbidden. An absent object is a value, such as null or an empty list.
 * A view shows a resource by loaded or inline in widgets/parts.js, or reads it by useOptional.
 * @template T
 * @typedef {{value?: T, error?: APIError}} Resource
 */

export const objectsPerPause = 50;

/** Milliseconds. */
const retryPause = 5000;
const cacheLifetime = 60_000;
const refreshTimeout = 10_000;
const slowLoad = 20_000;

/** The parts of its pause that a source waits after an event, and after an action. */
const afterEvent = 0.1;
const afterAction = 0;

/** Lifecycle events that change nothing. */
const readEvent = /-(retrieved|exec|console)$/;

/**
 * @template T
 * @extends {Store<Resource<T>>}
 */
class Entry extends Store {
  isLoading = false;
  loadedAt = 0;
  usedAt = performance.now();
  pauseFactor = afterAction;
  /** @type {(() => void)[]} are called at the end of the next load that begins */
  waiters = [];

  /** @param {Source<T>} source */
  constructor(source) {
    super({});
    this.source = source;
  }

  isDue() {
    if (this.isLoading) return false;
    if (this.pauseFactor === afterAction) return true;
    const { value, error } = this.value;
    const objects = this.source.objects ?? (Array.isArray(value) ? value.length : 1);
    let pause = 1000 * this.source.seconds * Math.max(1, objects / objectsPerPause);
    if (error && Number.isFinite(pause)) pause = Math.min(pause, retryPause);
    return performance.now() - this.loadedAt >= pause * this.pauseFactor;
  }

  async load() {
    this.isLoading = true;
    this.pauseFactor = 1;
    const waiters = this.waiters.splice(0);
    const slow = new APIError("The server is slow to answer, so these data are old", 0, "");
    const timer = setTimeout(() => this.value.value !== undefined && this.set({ value: this.value.value, error: slow }), slowLoad);
    try {
      this.set({ value: await this.source.load(this.value.value) });
    } catch (thrown) {
      const error = asAPIError(thrown);
      this.set({ value: [403, 404].includes(error.status) ? undefined : this.value.value, error });
    }
    clearTimeout(timer);
    this.loadedAt = performance.now();
    this.isLoading = false;
    for (const resolve of waiters) resolve();
  }
}

/** @type {Map<string, Entry<unknown>>} by the key of the source; only tests import it */
export const entries = new Map();

/** @type {Store<Resource<never>>} */
const absent = new Store({});

/**
 * @template T
 * @param {string} url
 * @param {number} seconds
 * @returns {Source<T>}
 */
export const urlSource = (url, seconds) => ({ key: url, load: () => get(url), seconds });

/** @type {<T>(url: string, seconds: number) => Source<T | null>} for an object that may be absent */
export const optionalSource = (url, seconds) => ({ key: url, load: () => getIfPresent(url), seconds });

/**
 * useResource returns the current data of a source. Without a source, there is neither a value nor an error. Among the sources
 * with one key, the one that was used last determines the next load.
 * @template T
 * @param {Source<T> | null} source
 * @returns {Resource<T>}
 */
export function useResource(source) {
  if (source && !entries.has(source.key)) {
    entries.set(source.key, new Entry(/** @type {Source<unknown>} */ (source)));
    setTimeout(loadDue);
  }
  const entry = source && entries.get(source.key);
  if (entry) entry.source = /** @type {Source<unknown>} */ (source);
  return useStore(/** @type {Store<Resource<T>>} */ (entry ?? absent));
}

/**
 * joined has a value once all its parts have one, and the first of their errors.
 * @template {Record<string, Resource<unknown>>} R
 * @param {R} parts
 * @returns {Resource<{[Name in keyof R]: Exclude<R[Name]["value"], undefined>}>}
 */
export function joined(parts) {
  const values = Object.entries(parts).map(([name, { value }]) => [name, value]);
  const isComplete = values.every(([, value]) => value !== undefined);
  return { value: isComplete ? Object.fromEntries(values) : undefined, error: Object.values(parts).find(({ error }) => error)?.error };
}

/** The errors of useOptional, which the frame of the page shows. */
export const optionalFailures = new Store(/** @type {{error: APIError}[]} */ ([]));

/**
 * useOptional returns the value of a resource without which a view says less, but nothing false.
 * @template T
 * @param {Resource<T>} resource
 */
export function useOptional({ value, error }) {
  useLayoutEffect(() => {
    if (!error) return;
    const failure = { error };
    optionalFailures.set([...optionalFailures.value, failure]);
    return () => optionalFailures.set(optionalFailures.value.filter((other) => other !== failure));
  }, [error]);
  return value;
}

function loadDue() {
  if (document.hidden) return;
  const now = performance.now();
  for (const [key, entry] of entries) {
    if (entry.listeners.size > 0 || entry.waiters.length > 0) {
      entry.usedAt = now;
      if (entry.isDue()) entry.load();
    } else if (now - entry.usedAt > cacheLifetime || !Number.isFinite(entry.source.seconds)) {
      entries.delete(key);
    }
  }
}

/**
 * refreshAll reloads all sources at once. It resolves when the shown objects are current, or after a timeout. It does not wait
 * for the sources that follow no events, because those are measurements and listings that can take long.
 */
export async function refreshAll() {
  const all = [...entries.values()];
  const shown = all.filter(({ listeners, source }) => listeners.size > 0 && Number.isFinite(source.seconds) && !source.ignoresEvents);
  const loads = shown.map((entry) => new Promise((resolve) => entry.waiters.push(() => resolve(undefined))));
  for (const entry of all) entry.pauseFactor = afterAction;
  loadDue();
  await Promise.race([Promise.all(loads), new Promise((resolve) => setTimeout(resolve, refreshTimeout))]);
}

/** @type {WebSocket | undefined} */
let events;

/** watchEvents subscribes to the cluster's changes, unless the page is subscribed. */
export async function watchEvents() {
  if (events && events.readyState !== WebSocket.CLOSED) return;
  [events] = await openSockets("/1.0/events?type=lifecycle&all-projects=true");
  events.onmessage = ({ data }) => {
    if (readEvent.test(JSON.parse(data).metadata.action)) return;
    for (const entry of entries.values()) {
      if (!entry.source.ignoresEvents) entry.pauseFactor = Math.min(entry.pauseFactor, afterEvent);
    }
  };
}

setInterval(loadDue, 100);
