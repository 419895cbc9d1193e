// The saga of main.go, for muster function deploy. It charges an order and ships it, and refunds it if shipping fails.
const api = "https://shop.example.org";

/** @typedef {{ cents?: number, state?: string }} Order
 * @type {(c: import("muster").Call, order: Order, state: string, done?: string, failed?: string) => void} */
function step(c, order, state, done, failed) {
  order.state = state;
  if (done) c.fetch({ method: "POST", url: `${api}/${state}`, headers: { Order: c.key, Cents: `${order.cents}` } }, done, failed);
}

/** @type {import("muster").Definition<Order, { cents: number, unknown?: boolean }>} */
export default {
  name: "saga", key: "order", origins: [api],
  ops: {
    place(c, order, { cents }) {
      if (!Number.isInteger(cents) || cents < 1) throw c.invalid("cents", "must be a positive integer");
      if (!c.exists) step(c, Object.assign(order, { cents }), "charge", "charged", "declined");
      return order;
    },
  },
  private: {
    charged: (c, order) => step(c, order, "ship", "shipped", "undo"),
    shipped: (c, order) => step(c, order, "shipped"),
    undo: (c, order) => step(c, order, "refund", "refunded"),
    refunded: (c, order) => step(c, order, "refunded"),
    declined: (c, order, { unknown }) => (unknown ? step(c, order, "refund", "refunded") : step(c, order, "declined")),
  },
};
