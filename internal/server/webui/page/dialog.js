// The confirmation dialog.

import { find, show } from "./view.js";

/** @type {HTMLDialogElement} */
const dialog = find("dialog");
const form = find("dialog form");

// The page's policy forbids submitting forms.
form.addEventListener("submit", (event) => {
  event.preventDefault();
  dialog.close("confirmed");
});
find("dialog button[type=button]").addEventListener("click", () => dialog.close());

/**
 * confirmed asks the user to confirm an action.
 * @param {string} title
 * @param {string} verb the label of the confirming button
 * @param {Node} content an explanation, and any named fields
 * @returns {Promise<FormData | null>} the fields, or null if the user has cancelled
 */
export async function confirmed(title, verb, content) {
  if (dialog.open) return null;
  show("#question", title);
  show("dialog .main", verb);
  find("dialog .content").replaceChildren(content);
  dialog.returnValue = "";
  dialog.showModal();
  await new Promise((closed) => dialog.addEventListener("close", closed, { once: true }));
  return dialog.returnValue === "confirmed" ? new FormData(form) : null;
}
