// The counter as a Durable Object with SQLite storage. The types list only the members that it uses.

export class Counter {
  /** @param {{ storage: { kv: { get(key: string): number | undefined, put(key: string, value: number): void } } }} state */
  constructor(state) {
    this.kv = state.storage.kv;
    this.value = this.kv.get("value") ?? 0;
  }

  /** @param {Request} request */
  async fetch(request) {
    const { by } = /** @type {{ by: number }} */ (await request.json());
    this.value += by;
    this.kv.put("value", this.value); // workerd holds the response until this write is synced
    return Response.json({ value: this.value });
  }
}

export default {
  /**
   * @param {Request} request
   * @param {{ COUNTER: { getByName(name: string): { fetch(request: Request): Promise<Response> } } }} env
   */
  fetch(request, env) {
    if (request.method !== "POST") return new Response("ready");
    const key = request.url.slice(request.url.lastIndexOf("/") + 1);
    return env.COUNTER.getByName(key).fetch(request);
  },
};
