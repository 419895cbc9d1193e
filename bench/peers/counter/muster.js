/** @satisfies {import("muster").Definition<{ value?: number }>} */
const counter = {
  name: "counter",
  ops: {
    add(c, record, /** @type {{ by: number }} */ { by }) {
      record.value = (record.value ?? 0) + by;
      return record;
    },
  },
};

export default counter;
