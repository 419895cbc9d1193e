/** @type {import("muster").Definition<{ value?: number }, { by: number }>} */
export default {
  name: "counter",
  ops: {
    add(c, counter, { by }) {
      counter.value = (counter.value ?? 0) + by;
      return counter;
    },
  },
};
