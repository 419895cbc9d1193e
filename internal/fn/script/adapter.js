/// <reference path="./muster.d.ts" />
// This file implements the guest protocol for a function's default export. It evaluates to a function that
// script.go calls before the user's code runs.

/**
 * @typedef {import("muster").Definition} Definition
 * @typedef {import("muster").Fields} Fields
 * @typedef {import("muster").Call} Call
 * @typedef {{seq: number, type: string, op: string, kind: string, key: string, id: string, time: string, caller?: string,
 *   record?: Fields, version: number, body: Fields, before?: Fields, after?: Fields}} Request
 * @typedef {object} Native
 * @property {(what: string, value: unknown) => string} encode returns JSON, or throws
 * @property {(text: string) => void} print
 * @property {(report: (e: unknown) => void) => void} onUnhandled sets what gets the reasons of promises that nothing has handled
 * @property {(stack?: string) => string} place returns FILE:LINE in the user's code, of a stack trace or of the caller
 */

(/** @param {Native} native */ function (native) {
  "use strict";

  /** An error that is meant for the caller. */
  class Refusal extends Error {
    /** @param {string} code @param {string} message @param {string} [field] */
    constructor(code, message, field) {
      super(message);
      this.code = String(code);
      this.field = field;
    }
  }

  /** @param {unknown} value */
  function show(value) {
    if (value instanceof Error) return value.stack || String(value);
    try {
      return typeof value === "object" ? JSON.stringify(value, (_, v) => (typeof v === "bigint" ? `${v}n` : v instanceof Map || v instanceof Set ? [...v] : v)) : String(value);
    } catch {
      return "[an object that cannot be shown]";
    }
  }

  /** @param {unknown[]} values */
  const log = (...values) => native.print(values.map(show).join(" "));
  /** @param {string} name @param {string} advice */
  const missing = (name, advice) => () => {
    throw new TypeError(`a handler cannot call ${name}; ${advice}`);
  };
  Object.assign(globalThis, {
    console: { log, info: log, debug: log, warn: log, error: log },
    fetch: missing("fetch", 'use c.fetch(request, "OP"), which passes the response to that private op'),
    setTimeout: missing("setTimeout", "use c.setTimer"),
    setInterval: missing("setInterval", "use schedules"),
  });

  Number.prototype.toLocaleString = missing("toLocaleString", "there is no Intl, so use toFixed");
  native.onUnhandled((e) => log("an exception was not awaited:", e));

  /** The caller learns only the kind and the place of an exception, because its message may quote a record.
   * @param {unknown} e */
  function failure(e) {
    if (e instanceof Refusal) return { code: e.code, message: e.message, field: e.field, at: native.place(e.stack) };
    log(e);
    if (!(e instanceof Error)) return { message: "it threw a value that is no Error; see its log" };
    const at = native.place(e.stack);
    if (e.name === "EncodingError" && "code" in e) return { code: e.code, message: e.message, at };
    return { message: `it threw ${e.name}${at && ` at ${at}`}; see its log` };
  }

  const tables = /** @type {const} */ ({ ops: undefined, reads: "read", private: "private" });

  /** @param {Definition} f */
  function load(f) {
    if (typeof f !== "object" || f === null) throw new Error("the main file must have a default export such as { name, ops }");
    const { ops, reads, private: _, on = {}, upgrades = {}, expire, ...rest } = f;
    /** @type {Map<string, {run: import("muster").Handler<Fields, Call>, kind?: string}>} */
    const handlers = new Map();
    /** @type {Record<string, object>} */
    const described = {};
    for (const [table, kind] of Object.entries(tables)) {
      for (const [name, op] of Object.entries(f[/** @type {keyof typeof tables} */ (table)] ?? {})) {
        const { run, ...details } = typeof op === "function" ? { run: op } : { ...op };
        if (typeof run !== "function") throw new Error(`${table}.${name} must be a function, or an object with the function run`);
        if (handlers.has(name)) throw new Error(`there are two ops named ${name}`);
        handlers.set(name, { run, kind });
        described[name] = { ...details, kind };
      }
    }
    for (const [kind, reaction] of Object.entries(on)) {
      if (typeof reaction !== "function") throw new Error(`on.${kind} must be a function`);
    }
    const version = Object.keys(upgrades).length + 1;
    for (let v = 2; v <= version; v++) {
      if (typeof upgrades[v] !== "function") throw new Error(`upgrades must have a function for each version from 2 on, and lacks ${v}`);
    }
    return { handlers, on, upgrades, description: { ...rest, ops: described, on: Object.keys(on), version, expire_ms: expire } };
  }

  /** @param {unknown} value @param {string} what */
  function text(value, what) {
    if (typeof value !== "string") throw new TypeError(`${what} must be a string`);
    return value;
  }

  /** @param {unknown} result @param {unknown} failure */
  const replyTo = (result, failure) => ({ result: text(result ?? "", "the name of the result's op"), failure: text(failure ?? "", "the name of the failure's op") });

  // The state of the running request. Closures for each request would take a third of a small handler's time.
  let actions = "";
  /** @type {Request} */
  let request;

  /** An action is encoded at once, so later changes to its body do not affect it.
   * @param {{do: string, [field: string]: unknown}} action */
  function add(action) {
    const encoded = native.encode(`the ${action.do}`, { ...action, at: native.place() });
    if (actions.length + encoded.length > 300000) throw new Refusal("TooLarge", "the handler's actions are too large; spread them over several requests");
    actions += (actions && ",") + encoded;
  }

  /** @param {string} action @returns {Call["send"]} */
  function sender(action) {
    return (op, body, key, result, failure) =>
      add({ do: action, op: text(op, "the op"), body, keys: [key].flat().map((k) => text(k, "the key of a send")), ...replyTo(result, failure) });
  }

  /** @type {Call} */
  const call = {
    get key() { return request.key; },
    get id() { return request.id; },
    get caller() { return request.caller ?? ""; },
    get exists() { return (request.record ?? request.after) !== undefined; },
    get time() { return new Date(request.time); },
    error: (code, message) => new Refusal(code, message ?? code),
    invalid: (field, message) => new Refusal("InvalidRequest", `field ${field} ${message}`, String(field)),
    send: sender("send"),
    sendOrdered: sender("send_ordered"),
    fetch: (url, result, failure) => add({ do: "fetch", body: typeof url === "string" ? { url } : url, ...replyTo(result, failure) }),
    setTimer(name, ms, op, body) {
      if (typeof ms !== "number") throw new TypeError("the delay of a timer must be a number of milliseconds");
      add({ do: "timer", name: text(name, "the timer's name"), delay_ms: ms, op: text(op, "the op"), body });
    },
    cancelTimer: (name) => add({ do: "cancel", name: text(name, "the timer's name") }),
    delete: () => add({ do: "delete" }),
  };
  Object.freeze(call);

  /** @param {unknown} e */
  const fail = (e) => `"error":${native.encode("the error", failure(e))}`;

  /** @param {unknown} record is undefined if it cannot have changed @param {unknown} reply */
  function finish(record, reply) {
    return (record === undefined ? "" : `"record":${native.encode("the record", record)},`) +
      (reply === undefined ? "" : `"reply":${native.encode("the reply", reply)},`) + `"actions":[${actions}]`;
  }

  /** @param {Definition} definition @returns {(r: Request) => string | Promise<string>} the fields of each reply */
  return function serve(definition) {
    const { handlers, on, upgrades, description } = load(definition);
    /** @param {object | undefined} record @param {unknown} result @param {string} [kind] */
    function settle(record, result, kind) {
      if (result instanceof Error) return fail(result); // as if it had been thrown, which was meant
      // Nobody reads what an arrow function happens to return from a private op or a reaction.
      const isIgnored = kind === "event" || (kind === "private" && (typeof result !== "object" || Array.isArray(result)));
      return finish(kind === "read" ? undefined : record, isIgnored ? undefined : result);
    }
    /** @param {object | undefined} record @param {Promise<unknown>} promise @param {string} [kind] */
    const settleLater = (record, promise, kind) => promise.then((result) => settle(record, result, kind)).catch(fail);
    return function (r) {
      request = r;
      actions = "";
      try {
        if (r.type === "describe") return `"function":${native.encode("the function", description)}`;
        const op = handlers.get(r.op), kind = op ? op.kind : "event";
        /** @type {object | undefined} */
        let record = r.type === "event" ? undefined : (r.record ?? {});
        /** @type {unknown} */
        let result;
        if (op) result = op.run(call, /** @type {Fields} */ (record), r.body);
        else if (r.type === "event") result = on[r.kind](call, r.before ?? {}, r.after ?? {});
        else for (let v = r.version + 1; v <= description.version; v++) record = upgrades[v](/** @type {never} */ (record));
        return result instanceof Promise ? settleLater(record, result, kind) : settle(record, result, kind);
      } catch (e) {
        return fail(e);
      }
    };
  };
});
