// The functions "bank" and "branch" of the TestBank tests, in the JavaScript API of the fourth release.
// The test declares name, origin and version before this text.
//
// No op recognizes a repeat. Each appends to its account's journal, so work that Muster loses or
// repeats shows there.

function book(account, transfer, step, change) {
  account.balance = (account.balance ?? 0) + change;
  account.journal = [...(account.journal ?? []), { id: transfer.id, step }];
}

// A held transfer stays pending until its accounts are opened.
function mustWait(account, transfer) {
  return transfer.held && !account.open;
}

function checkOpen(c, account, transfer) {
  if (mustWait(account, transfer)) {
    throw c.error("Closed", "the account is not open yet");
  }
}

function sendCredit(c, transfer) {
  c.send(`${name}.credit`, transfer, transfer.to);
}

function move(c, account, transfer) {
  switch (transfer.kind) {
    case "send":
      return sendCredit(c, transfer);
    case "awaited send":
      return c.send("bank.credit", transfer, transfer.to, "credited", "rejected");
    case "remote send":
      return c.send("branch.credit", transfer, transfer.to);
    case "awaited remote send":
      return c.send("branch.credit", transfer, transfer.to, "credited", "rejected");
    case "fetch":
      return c.fetch({ url: origin, json: transfer });
    case "awaited fetch":
      return c.fetch({ url: origin, json: transfer }, "cleared", "bounced");
    case "timer":
      return c.setTimer(`t${transfer.id}`, transfer.millis, "due", transfer);
    case "schedule":
      return c.send("bank.order", transfer, "clock");
    case "reaction":
      account.cheques = [...(account.cheques ?? []), transfer];
      return;
    case "trigger":
    case "message":
      checkOpen(c, account, transfer);
      return sendCredit(c, transfer);
  }
}

// The step names an unexpected failure, so that the test shows it.
function refund(account, transfer, failure, expectedCode) {
  const step = failure.code === expectedCode ? "refund" : `refund after ${failure.code}: ${failure.message}`;
  book(account, transfer, step, transfer.amount);
}

const errors = { Closed: 503, Refused: 409 };

const accountOps = {
  open(c, account) {
    account.open = true;
    return { version };
  },
  credit(c, account, transfer) {
    checkOpen(c, account, transfer);
    if (transfer.refused) {
      throw c.error("Refused", "the account refuses the transfer");
    }

    book(account, transfer, "credit", transfer.amount);
    return transfer;
  },
};

const bank = {
  name,
  errors,
  origins: [origin],
  sends: ["branch.credit"],
  subjects: { "transfers.*": "transfer" },
  schedules: [{ when: "every 1s", op: "tick", key: "clock" }],
  ops: {
    ...accountOps,
    transfer(c, account, transfer) {
      book(account, transfer, "debit", -transfer.amount);
      move(c, account, transfer);
    },
  },
  private: {
    credited(c, account, transfer) {
      book(account, transfer, "result", 0);
    },
    rejected(c, account, failure) {
      refund(account, failure.request, failure, "Refused");
    },
    cleared(c, account, response) {
      book(account, response.json, "result", 0);
      sendCredit(c, response.json);
    },
    bounced(c, account, failure) {
      refund(account, failure.request.json, failure, "FetchRefused");
    },
    due(c, account, transfer) {
      checkOpen(c, account, transfer);
      book(account, transfer, "timer", 0);
      sendCredit(c, transfer);
    },
    order(c, clock, transfer) {
      clock.orders = [...(clock.orders ?? []), transfer];
    },
    tick(c, clock) {
      const orders = clock.orders ?? [];
      clock.ticks = [...(clock.ticks ?? []), c.id];
      clock.orders = [];

      for (const transfer of orders) {
        if (mustWait(clock, transfer)) {
          clock.orders.push(transfer);
        } else {
          book(clock, transfer, "tick", 0);
          sendCredit(c, transfer);
        }
      }
    },
  },
};

const branch = {
  name,
  errors,
  ops: accountOps,
  on: {
    bank(c, before, after) {
      const known = before.cheques?.length ?? 0;
      for (const transfer of (after.cheques ?? []).slice(known)) {
        sendCredit(c, transfer);
      }
    },
  },
};

export default name === "bank" ? bank : branch;
