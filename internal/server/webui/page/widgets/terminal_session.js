// The page's terminals. They belong to no view, so a command keeps running while the user looks at something else.

import { isTrusted } from "../core/cluster.js";
import { containerURL } from "../core/containers.js";
import { latin1, utf8 } from "../core/encoding.js";
import { Store } from "../core/store.js";
import { attach, endingAfter } from "../core/streams.js";

/** @import {Identity} from "../core/containers.js" */
/** @import {Ending, Session} from "../core/streams.js" */

/** @typedef {ReturnType<typeof import("./terminal.js").openTerminal>} Screen */

export const shell = ["sh", "-c", "command -v bash >/dev/null && exec bash || exec sh"];

/** Leaves the alternate screen, mouse reporting and the other modes that a killed program has set, and keeps the scrollback. */
const divider = "\x18\x1b[?1047l\x1b[?1000l\x1b[!p\r\n[New session]\r\n";

/** @type {Store<TerminalSession[]>} */
export const terminals = new Store(/** @type {TerminalSession[]} */ ([]));

/** A TerminalSession is one screen, and its successive connections to a shell or the console of a container. */
export class TerminalSession {
  /** @type {"new" | "connecting" | "connected" | "lost" | "ended"} */
  state = "new";
  /** Why the last connection has failed. */
  failure = "";
  /** The user has typed, so a command may be running. The API cannot tell whether one is. */
  isUsed = false;
  /** @type {string | undefined} the start time of the container during the last connection */
  run;
  element = document.createElement("div");
  /** @type {Screen | undefined} */
  screen;
  /** @type {Session | undefined} */
  #streams;
  /** @type {Uint8Array<ArrayBuffer>[] | undefined} the input that waits for the connection */
  #typeahead;
  #controller = new AbortController();

  /**
   * @param {Identity} container
   * @param {boolean} isConsole
   */
  constructor(container, isConsole) {
    this.container = container;
    this.isConsole = isConsole;
  }

  isLive() {
    return this.state === "connecting" || this.state === "connected";
  }

  /**
   * connect resolves when the connection has ended.
   * @param {{keepsTypeahead: boolean}} options keys that were meant for a lost program must not reach the new shell
   */
  async connect({ keepsTypeahead }) {
    if (this.isLive()) return;
    this.#controller = new AbortController();
    const { signal } = this.#controller;
    this.#typeahead = keepsTypeahead ? [] : undefined;
    this.#setState("connecting");
    const { failure, isLost, hasExited } = await this.#attach(signal).catch(endingAfter);
    if (signal.aborted) return;
    this.#controller.abort();
    // A shell exits with the code of its last command, which the daemon takes for that of a missing shell.
    this.#setState(isLost && this.screen ? "lost" : "ended", hasExited && this.isUsed ? "" : failure);
  }

  /** @type {(signal: AbortSignal) => Promise<Ending>} */
  async #attach(signal) {
    const { openTerminal } = await import("./terminal.js"); // the largest part of the page
    signal.throwIfAborted();
    this.screen ??= this.#listen(openTerminal(this.element));
    const { terminal, write } = this.screen;
    if (this.#typeahead) terminal.focus();
    if (this.#streams) write(utf8(divider));
    this.#streams = undefined;

    const size = { width: terminal.cols, height: terminal.rows };
    const exec = { ...size, command: shell, interactive: true, "wait-for-websocket": true, environment: { TERM: "xterm-256color" } };
    const url = containerURL(this.container, this.isConsole ? "/console" : "/exec");
    const streams = await attach(url, this.isConsole ? { ...size, type: "console" } : exec, write, signal);
    signal.throwIfAborted();
    this.#streams = streams;
    streams.resize(terminal.cols, terminal.rows);
    for (const data of this.#typeahead ?? []) streams.write(data);
    this.#setState("connected");
    return streams.ended;
  }

  /** @param {Screen} screen */
  #listen(screen) {
    screen.terminal.onData((text) => {
      if (this.state === "ended" && text === "\r") return void this.connect({ keepsTypeahead: true });
      // The terminal itself answers a program's queries with escape sequences.
      if (!this.isUsed && (!text.startsWith("\x1b") || text.includes("\r"))) {
        this.isUsed = true;
        terminals.set(terminals.value);
      }
      this.#send(utf8(text));
    });
    screen.terminal.onBinary((text) => this.#send(latin1(text)));
    screen.terminal.onResize(({ cols, rows }) => this.#streams?.resize(cols, rows));
    return screen;
  }

  /** @param {Uint8Array<ArrayBuffer>} data */
  #send(data) {
    if (this.state === "connected") this.#streams?.write(data);
    else if (this.state === "connecting") this.#typeahead?.push(data);
  }

  /** @param {TerminalSession["state"]} state */
  #setState(state, failure = "") {
    this.state = state;
    this.failure = failure;
    terminals.set(terminals.value);
  }

  /** end closes the connection, which kills a shell. */
  end() {
    this.#controller.abort();
    this.run = undefined;
    this.#setState("ended");
  }

  /** @param {HTMLElement} parent */
  show(parent) {
    parent.append(this.element);
    this.screen?.terminal.focus();
    if (!terminals.value.includes(this)) terminals.set([...terminals.value, this]);
  }

  /** hide discards a terminal that has nothing to lose. */
  hide() {
    this.element.remove();
    if (!this.isUsed || this.state === "ended") this.discard();
  }

  discard() {
    this.#controller.abort();
    this.screen?.dispose();
    terminals.set(terminals.value.filter((other) => other !== this));
  }
}

/** @type {(container: Identity, isConsole: boolean) => TerminalSession} */
export const sessionOf = ({ project, name }, isConsole) =>
  terminals.value.find((t) => t.container.project === project && t.container.name === name && t.isConsole === isConsole) ??
  new TerminalSession({ project, name }, isConsole);

addEventListener("beforeunload", (event) => {
  if (isTrusted() && terminals.value.some((t) => t.isUsed && t.isLive() && !t.isConsole)) event.preventDefault();
});
