/// <reference path="../../../../internal/fn/script/muster.d.ts" />
// This is the module "muster/test". jstest.go defines __native.

/**
 * @typedef {object} Native
 * @property {(name: string, run: () => void) => void} test
 * @property {(value: unknown) => string} canonical returns JSON with sorted fields
 * @property {(fetch: unknown) => import("muster/test").Runner} start
 */
const native = /** @type {Native} */ (Reflect.get(globalThis, "__native"));

/** @type {typeof import("muster/test").test} */
export const test = (name, run) => native.test(name, run);

/** @type {typeof import("muster/test").start} */
export const start = (options) => native.start(options?.fetch);

/** @type {typeof import("muster/test").equal} */
export const equal = (got, want) => {
  const [a, b] = [got, want].map((value) => native.canonical(value));
  if (a !== b) throw new Error(`got ${a}, want ${b}`);
};

/** @type {typeof import("muster/test").fails} */
export const fails = (code, run) => {
  try {
    run();
  } catch (e) {
    if (e instanceof Error && Reflect.get(e, "code") === code) return;
    throw e;
  }
  throw new Error(`it succeeded, want the error ${code}`);
};
