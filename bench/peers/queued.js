// The function that the commands backlog and chains measure. They replace ORIGIN before they deploy it.
const origin = "ORIGIN";

// Every item of work has a number. The sum reveals a lost item that a repeated one hides in the count.
function finish(record, item) {
  record.count = (record.count ?? 0) + 1;
  record.sum = (record.sum ?? 0) + item;
}

function fetchStep(c, left, bytes) {
  const url = `${origin}/step?key=${c.key}&left=${left}`;
  c.fetch({ url, body: "x".repeat(bytes) }, "stepped", "failed");
}

export default {
  name: "queued",
  origins: [origin],
  subjects: { "queued.*": "apply" },
  ops: {
    apply(c, record, { item }) {
      finish(record, item);
    },
    send(c, record, { first, end, keys }) {
      for (let item = first; item < end; item++) {
        c.send("queued.apply", { item }, `k${item % keys}`);
      }
    },
    fetch(c, record, { first, end }) {
      for (let item = first; item < end; item++) {
        c.fetch(`${origin}/item?item=${item}`, "fetched", "failed");
      }
    },
    remind(c, record, { first, end, due }) {
      for (let item = first; item < end; item++) {
        c.setTimer(`t${item}`, Math.max(1, due - Date.now()), "apply", { item });
      }
    },
    // The number of the run makes a retry safe. A request id would take space in the quota.
    chain(c, record, { run, steps, bytes }) {
      if (record.run !== run) {
        record.run = run;
        record.bytes = bytes;
        fetchStep(c, steps, bytes);
      }
    },
  },
  private: {
    fetched(c, record, response) {
      finish(record, Number(response.body));
    },
    stepped(c, record, response) {
      const left = Number(response.body);
      finish(record, left);
      if (left > 1) {
        fetchStep(c, left - 1, record.bytes);
      }
    },
    failed(c, record, failure) {
      record.failure = failure.message;
    },
  },
};
