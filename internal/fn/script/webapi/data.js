// Text encodings, crypto, structuredClone and queueMicrotask.
"use strict";
/**
 * @typedef {object} DataNatives
 * @property {(text: string) => ArrayBuffer} encode
 * @property {(data: Uint8Array, fatal: boolean) => string | null} decode
 * @property {(text: string) => string | null} atob
 * @property {(text: string) => string | null} btoa
 * @property {(data: Uint8Array) => void} fill
 * @property {(name: string, data: Uint8Array) => ArrayBuffer | null} digest
 */
(/** @param {DataNatives} native */ (native) => {
  /** @type {(name: string, message: string) => never} */
  const fail = (name, message) => { throw Object.assign(new Error(message), { name }); };
  /** @param {unknown} value The name of a built-in type, also for an instance of its subclass. */
  const tag = (value) => Object.prototype.toString.call(value).slice(8, -1);
  /** @param {unknown} data The result shares its memory. */
  function bytes(data) {
    if (ArrayBuffer.isView(data)) return new Uint8Array(data.buffer, data.byteOffset, data.byteLength);
    if (data instanceof ArrayBuffer) return new Uint8Array(data);
    throw new TypeError(`expected an ArrayBuffer, a typed array or a DataView, got ${tag(data)}`);
  }

  class TextEncoder {
    get encoding() { return "utf-8"; }
    encode(text = "") { return new Uint8Array(native.encode(`${text}`)); }
  }

  class TextDecoder {
    /** @param {{fatal?: boolean, ignoreBOM?: boolean}} [options] */
    constructor(label = "utf-8", options) {
      if (!/^\s*(utf-?8|unicode-1-1-utf-8)\s*$/i.test(label)) throw new RangeError(`TextDecoder: "${label}" is not supported, only "utf-8"`);
      this.fatal = Boolean(options?.fatal);
      this.ignoreBOM = Boolean(options?.ignoreBOM);
    }
    get encoding() { return "utf-8"; }
    /** @param {unknown} data @param {{stream?: boolean}} [options] */
    decode(data = new ArrayBuffer(0), options) {
      if (options?.stream) throw new TypeError("TextDecoder: stream is not supported: join the chunks and decode them once");
      const text = native.decode(bytes(data), this.fatal);
      if (text === null) throw new TypeError("TextDecoder: the data is not valid UTF-8");
      return !this.ignoreBOM && text[0] === "\ufeff" ? text.slice(1) : text;
    }
  }

  const crypto = {
    /** @param {ArrayBufferView} array */
    getRandomValues(array) {
      if (!/(Int|Uint)\d+(Clamped)?Array$/.test(tag(array))) fail("TypeMismatchError", `getRandomValues: expected an integer typed array, got ${tag(array)}`);
      if (array.byteLength > 65536) fail("QuotaExceededError", `getRandomValues: ${array.byteLength} bytes is over the limit of 65536`);
      native.fill(bytes(array));
      return array;
    },
    randomUUID() {
      const id = new Uint8Array(16);
      native.fill(id);
      id[6] = (id[6] & 0x0f) | 0x40; // Version 4.
      id[8] = (id[8] & 0x3f) | 0x80; // The variant of RFC 9562.
      return Array.from(id, (b, i) => ([4, 6, 8, 10].includes(i) ? "-" : "") + b.toString(16).padStart(2, "0")).join("");
    },
    subtle: {
      /** @param {string | {name: string}} algorithm @param {unknown} data */
      async digest(algorithm, data) {
        const name = `${typeof algorithm === "object" ? algorithm.name : algorithm}`;
        return native.digest(name, bytes(data)) ?? fail("NotSupportedError", `digest: "${name}" is not supported: use SHA-1, SHA-256, SHA-384 or SHA-512`);
      },
    },
  };

  /** @type {(value: unknown, copies: Map<unknown, unknown>) => unknown} */
  function clone(value, copies) {
    if (typeof value === "function" || typeof value === "symbol") fail("DataCloneError", `structuredClone: cannot clone a ${typeof value}`);
    if (typeof value !== "object" || value === null) return value;
    if (copies.has(value)) return copies.get(value);
    // A copy is recorded before its contents are cloned, so that a cycle ends at it.
    const copy = shell(value, copies);
    copies.set(value, copy);
    /** @type {(key: string, enumerable: boolean) => void} Assignment would mishandle "__proto__". */
    const define = (key, enumerable) => {
      Object.defineProperty(copy, key, { value: clone(Reflect.get(value, key), copies), enumerable, writable: true, configurable: true });
    };
    if (value instanceof Map && copy instanceof Map) for (const [k, v] of [...value]) copy.set(clone(k, copies), clone(v, copies));
    else if (value instanceof Set && copy instanceof Set) for (const v of [...value]) copy.add(clone(v, copies));
    else if (copy instanceof Error) for (const key of ["message", "stack", "cause"]) Object.hasOwn(value, key) && define(key, false);
    else if (Array.isArray(copy) || tag(copy) === "Object") for (const key of Object.keys(value)) define(key, true);
    return copy;
  }

  /** @type {(value: object, copies: Map<unknown, unknown>) => object} Copies all but the contents that can form a cycle. */
  function shell(value, copies) {
    if (Array.isArray(value)) return new Array(value.length);
    if (value instanceof Map) return new Map();
    if (value instanceof Set) return new Set();
    if (value instanceof Date) return new Date(value.getTime());
    if (value instanceof RegExp) return new RegExp(value.source, value.flags);
    if (value instanceof ArrayBuffer) return value.slice(0);
    if (value instanceof Error) return new ([EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError].find((type) => type.name === value.name) ?? Error)();
    if (ArrayBuffer.isView(value)) return new (Reflect.get(globalThis, tag(value)))(clone(value.buffer, copies), value.byteOffset, "length" in value ? value.length : value.byteLength);
    if (["Boolean", "Number", "String", "BigInt"].includes(tag(value))) return Object(value.valueOf());
    if (/^(Promise|Weak(Map|Set|Ref)|Symbol|Generator|URL|URLSearchParams)$/.test(tag(value))) fail("DataCloneError", `structuredClone: cannot clone a ${tag(value)}`);
    return {};
  }

  return {
    TextEncoder,
    TextDecoder,
    crypto,
    /** @param {unknown} text */
    atob: (text) => native.atob(`${text}`) ?? fail("InvalidCharacterError", "atob: the text is not valid base64"),
    /** @param {unknown} text */
    btoa: (text) => native.btoa(`${text}`) ?? fail("InvalidCharacterError", "btoa: the text has a character above U+00FF: encode it as bytes first"),
    /** @param {unknown} value @param {{transfer?: unknown[]}} [options] */
    structuredClone(value, options) {
      if (options?.transfer?.length) throw new TypeError("structuredClone: transfer is not supported");
      return clone(value, new Map());
    },
    /** @param {() => void} callback What it throws becomes an unhandled rejection. */
    queueMicrotask(callback) {
      if (typeof callback !== "function") throw new TypeError(`queueMicrotask: expected a function, got ${tag(callback)}`);
      Promise.resolve().then(() => { callback(); });
    },
  };
});
