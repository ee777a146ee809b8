// The button of an action, and the dialog that explains it, shows its commands and asks for confirmation.

import { html } from "../core/html.js";
import { Store, useStore } from "../core/store.js";
import { runTask } from "../core/tasks.js";
import { useLayoutEffect, useRef } from "../lib/hooks.js";
import { h } from "../lib/preact.js";
import { useFormValues } from "./fields.js";
import { notice, preformatted } from "./parts.js";

/** @import {Content} from "../core/html.js" */
/** @import {Step} from "../core/tasks.js" */
/** @import {Values} from "./fields.js" */

/**
 * @typedef {object} Action
 * @property {string} verb
 * @property {string} subject
 * @property {string} obstacle why the action cannot work; empty if it can
 * @property {boolean} [isDestructive]
 * @property {(values: Values) => Content} body what the action does, and its fields
 * @property {(values: Values) => Step[]} steps
 * @property {(values: Values) => boolean} [isReady] whether the action can be confirmed, if it has steps
 * @property {boolean} [independent] the steps may run concurrently, and continue after a failure
 * @property {() => void} [onSuccess] is skipped if the user has gone to another view meanwhile
 */

/** @type {Store<Action | null>} */
const opened = new Store(/** @type {Action | null} */ (null));

/**
 * actionButton stays focusable while it is disabled: its dialog then gives the reason, also without a mouse.
 * @param {Action} action
 * @param {{namesSubject?: boolean, isPrimary?: boolean}} [options]
 * @returns {Content}
 */
export function actionButton(action, { namesSubject = false, isPrimary = false } = {}) {
  const label = `${action.verb} ${action.subject}`;
  return html`<button type="button" class=${action.isDestructive ? "danger" : isPrimary ? "primary" : undefined}
    aria-label=${label} aria-disabled=${Boolean(action.obstacle)} title=${action.obstacle || undefined}
    onClick=${() => opened.set(action)}>${namesSubject ? label : action.verb}</button>`;
}

/** @type {(commands: string[]) => Content} */
export const commandBox = (commands) =>
  html`<div class="command"><small>On the command line</small>${preformatted("Commands", commands.join("\n"))}</div>`;

/** @param {{action: Action}} props */
function Dialog({ action }) {
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const { values, attributes } = useFormValues();
  useLayoutEffect(() => {
    dialog.current?.showModal();
    // Enter must not confirm the loss of data by accident.
    const first = action.isDestructive || action.obstacle ? ".cancel" : "input:not([type=checkbox]), select, textarea, [type=submit]";
    /** @type {HTMLElement | null | undefined} */ (dialog.current?.querySelector(first))?.focus();
    dialog.current?.scrollTo(0, 0);
  }, [action]);

  const title = `${action.verb} ${action.subject}`;
  const steps = action.obstacle ? [] : action.steps(values);
  const isReady = steps.length > 0 && (action.isReady?.(values) ?? true);
  /** @param {SubmitEvent} event */
  async function submit(event) {
    event.preventDefault();
    dialog.current?.close();
    const view = location.pathname;
    const task = await runTask(title, steps, action.independent ?? false);
    if (task.hasSucceeded() && location.pathname === view) action.onSuccess?.();
  }
  const onClose = () => opened.value === action && opened.set(null);
  return html`<dialog ref=${dialog} aria-labelledby="dialog-title" onClose=${onClose}>
    <form ...${attributes} onSubmit=${submit}>
      <h2 id="dialog-title">${title}</h2>
      ${action.obstacle ? notice("doubt", action.obstacle) : [action.body(values), commandBox(steps.map((step) => step.command))]}
      <footer>
        <button type="button" class="cancel" onClick=${() => dialog.current?.close()}>Close</button>
        <button type="submit" class="primary ${action.isDestructive ? "danger" : ""}" disabled=${!isReady}>${action.verb}</button>
      </footer>
    </form>
  </dialog>`;
}

addEventListener("popstate", () => opened.set(null));

export function ActionDialog() {
  const action = useStore(opened);
  return action && h(Dialog, { action, key: action });
}
