// Package banktest defines the custom function of the fault tests: accounts that transfer amounts to
// each other by sends. If a send is lost or repeated, the balances no longer match the transfers.
package banktest

import (
	"time"

	"muster/fn"
)

// Account is the record.
type Account struct {
	Balance int `json:"balance"`
}

// Transfer is the request of the op transfer. With a delay, a timer makes the transfer.
type Transfer struct {
	To     string `json:"to"`
	Amount int    `json:"amount"`
	Millis int    `json:"millis,omitzero"`
}

// Credit is the request of the op credit.
type Credit struct {
	Amount int `json:"amount"`
}

// New returns the function "bank". Balances may be negative.
func New() *fn.Function[Account] {
	f := fn.New[Account]("bank", "account")
	fn.Change(f, "transfer", "move an amount to another account", func(c *fn.Call, a *Account, in Transfer) (Account, error) {
		if in.Millis > 0 {
			c.SetTimer(c.ID, time.Duration(in.Millis)*time.Millisecond, "transfer", Transfer{To: in.To, Amount: in.Amount})
			return *a, nil
		}
		a.Balance -= in.Amount
		c.Send("bank.credit", Credit{in.Amount}, in.To)
		return *a, nil
	})
	fn.Change(f, "credit", "add an amount", func(_ *fn.Call, a *Account, in Credit) (Account, error) {
		a.Balance += in.Amount
		return *a, nil
	})
	return f
}
