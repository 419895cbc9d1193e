// URL and URLSearchParams. url.go does the parsing.
"use strict";
/**
 * @typedef {Record<string, string>} Parts The string properties of a URL.
 * @typedef {object} URLNatives
 * @property {(input: string, base?: string) => Parts | null} parse
 * @property {(href: string, name: string, value: string) => Parts | null} change
 * @property {(text: string) => string} escape
 * @property {(text: string) => string} unescape
 * @property {(text: string) => string} wellFormed Replaces lone surrogates.
 */
(/** @param {URLNatives} native */ (native) => {
  /** @param {unknown} value */
  const text = (value) => native.wellFormed(`${value}`);
  /** @type {(input: unknown, base: unknown) => Parts | null} */
  const parse = (input, base) => native.parse(`${input}`, base === undefined ? base : `${base}`);
  /** @returns {never} The message omits the input, which may hold credentials. */
  const invalid = () => { throw Object.assign(new TypeError("Invalid URL"), { code: "ERR_INVALID_URL" }); };
  /** @type {(query: string) => [string, string][]} */
  const parseQuery = (query) => query.replace(/^\?/, "").split("&").filter(Boolean).map((pair) => {
    const [name, ...value] = pair.replaceAll("+", " ").split("=");
    return [native.unescape(name), native.unescape(value.join("="))];
  });
  /** @type {(params: URLSearchParams, query: string, changed: () => void) => void} Ties params to a URL. */
  let attach;

  class URLSearchParams {
    /** @type {[string, string][]} */
    #pairs;
    #changed = () => {};
    static {
      attach = (params, query, changed) => { params.#pairs = parseQuery(query); params.#changed = changed; };
    }
    /** @param {string | Iterable<Iterable<unknown>> | object | null} [init] */
    constructor(init) {
      if (typeof init !== "object" || init === null) {
        this.#pairs = parseQuery(text(init ?? ""));
        return;
      }
      this.#pairs = Array.from(Symbol.iterator in init ? init : Object.entries(init), (entry) => {
        const pair = typeof entry === "object" ? [...entry] : [];
        if (pair.length !== 2) throw new TypeError("URLSearchParams: each entry must be a [name, value] pair");
        return [text(pair[0]), text(pair[1])];
      });
    }
    /** @param {unknown} name @param {unknown} [value] @returns {(pair: [string, string]) => boolean} */
    #matcher(name, value) {
      const n = text(name), v = text(value);
      return (pair) => pair[0] === n && (value === undefined || pair[1] === v);
    }
    get size() { return this.#pairs.length; }
    /** @param {unknown} name */
    get(name) { return this.getAll(name)[0] ?? null; }
    /** @param {unknown} name */
    getAll(name) { return this.#pairs.filter(this.#matcher(name)).map((pair) => pair[1]); }
    /** @param {unknown} name @param {unknown} [value] */
    has(name, value) { return this.#pairs.some(this.#matcher(name, value)); }
    /** @param {unknown} name @param {unknown} value */
    append(name, value) { this.#pairs.push([text(name), text(value)]); this.#changed(); }
    /** @param {unknown} name @param {unknown} [value] */
    delete(name, value) {
      const matches = this.#matcher(name, value);
      this.#pairs = this.#pairs.filter((pair) => !matches(pair));
      this.#changed();
    }
    /** @param {unknown} name @param {unknown} value */
    set(name, value) {
      const matches = this.#matcher(name), first = this.#pairs.find(matches);
      if (!first) return this.append(name, value);
      first[1] = text(value);
      this.#pairs = this.#pairs.filter((pair) => pair === first || !matches(pair));
      this.#changed();
    }
    sort() { this.#pairs.sort(([a], [b]) => (a < b ? -1 : a > b ? 1 : 0)); this.#changed(); }
    /** @param {(value: string, name: string, params: this) => void} visit @param {unknown} [receiver] */
    forEach(visit, receiver) { for (const [name, value] of this) visit.call(receiver, value, name, this); }
    // The loop uses an index because delete and set replace the array during an iteration.
    *entries() { for (let i = 0; i < this.#pairs.length; i++) yield [...this.#pairs[i]]; }
    *keys() { for (const pair of this) yield pair[0]; }
    *values() { for (const pair of this) yield pair[1]; }
    [Symbol.iterator]() { return this.entries(); }
    toString() { return this.#pairs.map((pair) => pair.map(native.escape).join("=")).join("&"); }
    get [Symbol.toStringTag]() { return "URLSearchParams"; }
  }

  class URL {
    /** @type {Parts} */
    #parts;
    #params = new URLSearchParams();
    // The query is rebuilt at the next read, so that a loop of appends takes linear time.
    #stale = false;
    static {
      for (const name of ["href", "origin", "protocol", "username", "password", "host", "hostname", "port", "pathname", "search", "hash"]) {
        Object.defineProperty(this.prototype, name, {
          enumerable: true,
          configurable: true,
          /** @this {URL} */
          get() { return this.#current()[name]; },
          ...(name !== "origin" && {
            /** @this {URL} @param {unknown} value */
            set(value) {
              this.#parts = (name === "href" ? native.parse(`${value}`) : native.change(this.#current().href, name, `${value}`)) ?? invalid();
              if (name === "href" || name === "search") this.#resetParams();
            },
          }),
        });
      }
    }
    /** @param {unknown} input @param {unknown} [base] */
    constructor(input, base) { this.#parts = parse(input, base) ?? invalid(); this.#resetParams(); }
    /** @param {unknown} input @param {unknown} [base] */
    static canParse(input, base) { return parse(input, base) !== null; }
    #resetParams() { this.#stale = false; attach(this.#params, this.#parts.search, () => { this.#stale = true; }); }
    #current() {
      if (this.#stale) this.#parts = native.change(this.#parts.href, "search", `${this.#params}`) ?? invalid();
      this.#stale = false;
      return this.#parts;
    }
    get searchParams() { return this.#params; }
    toString() { return this.#current().href; }
    toJSON() { return this.#current().href; }
    get [Symbol.toStringTag]() { return "URL"; }
  }

  return { URL, URLSearchParams };
});
