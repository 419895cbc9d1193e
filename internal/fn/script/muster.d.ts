// The types of a Muster function and of its tests. `muster new function` writes this file.

declare module "muster" {
  /** The default export of a function's main file. R is its record, which starts as {}, and In its ops' requests. */
  export interface Definition<R extends object = Fields, In extends object = object> {
    /** The second token of its subjects, as in muster.NAME.OP.KEY. */
    name: string;
    /** The word for what a record describes, such as "order", for help texts. */
    key?: string;
    /** Ops that change a record. */
    ops?: Ops<R, Call, In>;
    /** Ops that store nothing, which readers may call too. */
    reads?: Ops<Readonly<R>, Request, In>;
    /** Ops that only the function's own sends, timers, schedules and results can request. */
    private?: Ops<R, Call, In>;
    /** The codes that `c.error` takes, each with a status from 400 to 499, or 503 if a retry may succeed. */
    errors?: Record<string, number>;

    /** A schema that every changed record must fit. */
    record?: Schema;
    /** For each version of the record from 2 on, its conversion from the version before. */
    upgrades?: Record<number, (old: never) => object>;
    /** Milliseconds without a change after which a record is deleted. */
    expire?: number;

    /** Reactions by kind of event: "hive", "rack", "service" or a function's name. */
    on?: Record<string, Reaction>;
    /** `when` is five-field cron with an optional zone, or an interval such as "every 5m". */
    schedules?: { when: string; op: string; key: string }[];
    /** The op for each pattern of NATS subjects, such as "git.push.*". */
    subjects?: Record<string, string>;
    /** The secret that signs the HTTP deliveries of each op. Its name begins with "webhook". */
    webhooks?: Record<string, string>;

    /** The ops of other functions that it sends to, such as "declare.set". */
    sends?: string[];
    /** The origins that it fetches from, such as "https://api.example.org". */
    origins?: string[];
    /** The Muster secrets that it puts in the headers of fetches. */
    secrets?: string[];
  }

  /** An integer beyond Number.MAX_SAFE_INTEGER is a bigint. */
  export type Value = null | boolean | number | bigint | string | Value[] | Fields;
  export interface Fields { [name: string]: Value | undefined }
  /** A JSON Schema for an object, without references. */
  export interface Schema { type?: "object"; [keyword: string]: unknown }

  /** A handler modifies the record in place, and returns the reply. It may declare a narrower type for its request. */
  export type Handler<R, C, In = object> = { run(c: C, record: R, request: In): Reply | Promise<Reply> }["run"];
  export type Reply = object | void;
  export type Ops<R, C, In> = Record<string, Handler<R, C, In> | { help?: string; request?: Schema; reply?: Schema; run: Handler<R, C, In> }>;
  /** A record that does not exist is {}. */
  export type Reaction = { run(c: Request & Messages, before: object, after: object): void | Promise<void> }["run"];

  /** Describes one run of a handler. A handler may run several times for one request. */
  export interface Request {
    key: string;
    /** The record was stored before this request. In a reaction, it exists after the change. */
    exists: boolean;
    time: Date;
    /** Unique to the request, and the same in each run. */
    id: string;
    /** The user that sent the request, if NATS vouches for it, or "". */
    caller: string;
    /** Returns an error for the handler to throw. The code is one of the function's `errors`. */
    error(code: string, message: string): Error;
    /** Returns an InvalidRequest error, such as for ("by", "must be positive"). */
    invalid(field: string, message: string): Error;
  }

  /** `result` and `failure` name private ops of the same record. Exactly one of them is requested, once. */
  export interface Messages {
    /** Requests "FUNCTION.OP", once. Some built-in ops take two keys. */
    send(op: string, body: object, key: string | string[], result?: string, failure?: string): void;
    /** Like send, but keeps the order through any fault: it waits for this record's earlier ordered sends to the same record. */
    sendOrdered(op: string, body: object, key: string | string[], result?: string, failure?: string): void;
    /** Makes an HTTP request after the change is stored, at least once. `result` gets a FetchResponse. */
    fetch(request: string | FetchRequest, result?: string, failure?: string): void;
  }

  /** Actions are stored atomically with the record, and only if the handler succeeds. */
  export interface Call extends Request, Messages {
    /** Requests an op on this record later. It replaces the record's timer of the same name. */
    setTimer(name: string, milliseconds: number, op: string, body?: object): void;
    cancelTimer(name: string): void;
    /** Deletes the record. */
    delete(): void;
  }

  export interface FetchRequest {
    url: string;
    /** The default is POST with a body, and otherwise GET. */
    method?: string;
    headers?: Record<string, string>;
    /** Headers that Muster fills in, as in { Authorization: { name: "api-key", prefix: "Bearer " } }. */
    secrets?: Record<string, { name: string; prefix?: string }>;
    body?: string;
    json?: unknown;
  }

  export interface FetchResponse {
    status: number;
    /** By lower-case name. */
    headers?: Record<string, string>;
    body?: string;
    /** Instead of body, if the response is JSON. */
    json?: Value;
    /** The body is only the start of the response. */
    truncated?: boolean;
  }

  /** The request of a failure op. */
  export interface Failure {
    code: string;
    message: string;
    /** An attempt may have succeeded, because the retries ended without an answer. */
    unknown?: boolean;
    request: Fields;
    /** Set if the code is FetchRefused. */
    response?: FetchResponse;
  }
}

declare module "muster/test" {
  import type { FetchRequest, FetchResponse, Fields } from "muster";

  /** Adds a test to those that `muster function test` runs. */
  export function test(name: string, run: () => void): void;
  /** Throws unless both values are equal as JSON. */
  export function equal(got: unknown, want: unknown): void;
  /** Throws unless run throws an error with that code. */
  export function fails(code: string, run: () => void): void;
  /** Starts the function in memory, without records. `fetch` answers its fetches. */
  export function start(options?: { fetch?: (request: FetchRequest) => FetchResponse }): Runner;

  /** Its sends to itself, fetches and reactions run before a method returns. A dead letter fails the test. */
  export interface Runner {
    /** Returns the reply, or throws an error with a `code`. */
    call(op: string, key: string, body?: object): Fields;
    record(key: string): Fields | null;
    /** Stores a record as an earlier version of the function would have. */
    put(key: string, version: number, record: object): void;
    /** Moves the clock, and runs the timers, schedules and expiry that become due. */
    advance(milliseconds: number): void;
    /** Passes another function's change to a reaction. */
    event(kind: string, key: string, before: object | null, after: object | null): void;
    /** Passes a message to the op that takes its subject. */
    publish(subject: string, body: object): void;
    /** Lists the sends to other functions, which are not run. */
    sent(): { op: string; keys: string[]; body: Fields }[];
    /** Answers the oldest send to "FUNCTION.OP" that awaits a result. */
    reply(op: string, reply: object): void;
  }
}
