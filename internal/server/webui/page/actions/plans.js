// The plan in a dialog: it is kept current, and the action runs only while it holds.

import { APIError } from "../core/api.js";
import { html } from "../core/html.js";
import { withSource } from "../widgets/with_source.js";

/** @import {Content} from "../core/html.js" */
/** @import {Step} from "../core/tasks.js" */
/** @import {Values} from "../widgets/fields.js" */

/** The pause between two loads of a plan. */
const seconds = 5;

/** @template T */
export class Plan {
  /**
   * @param {string} key
   * @param {() => Promise<T>} load
   * @param {(plan: T) => unknown} essence the part that the user consents to; the rest, such as a chosen member, may still change
   */
  constructor(key, load, essence) {
    this.source = { key, load, seconds, objects: 1, ignoresEvents: true };
    this.essence = (/** @type {T} */ plan) => JSON.stringify(essence(plan));
  }

  /**
   * show adds the field "plan", which is missing until the plan is loaded.
   * @param {(plan: T) => Content} describe
   */
  show(describe) {
    return withSource(this.source, (plan) => [describe(plan), html`<input type="hidden" name="plan" value=${this.essence(plan)} />`]);
  }

  /** @type {(values: Values, step: Step) => Step} */
  guard(values, step) {
    return {
      ...step,
      run: async (task) => {
        if (this.essence(await this.source.load()) !== values.plan) {
          throw new APIError("The plan has changed meanwhile; nothing was done", 412, "read the new plan, and confirm again");
        }
        await step.run(task);
      },
    };
  }
}
