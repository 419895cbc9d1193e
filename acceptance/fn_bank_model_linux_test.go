package acceptance

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// This file says what each transfer of testdata/bank.js must leave in the books.

const (
	bankAccounts = 8 // of each function
	// An account is named by its function and key. The clock holds the orders for the schedule.
	clockAccount = "bank.clock"
	// houseAccount stands for the clearing house.
	houseAccount = "house"
)

// transferKinds lists the kinds of work that move money. An awaited one has a result and a failure op,
// and a remote one goes to the function branch.
var transferKinds = []string{
	"send", "awaited send", "remote send", "awaited remote send", "fetch", "awaited fetch",
	"timer", "schedule", "reaction", "trigger", "message",
}

type bankTransfer struct {
	ID      int    `json:"id"`
	Kind    string `json:"kind"`
	From    string `json:"from"`
	To      string `json:"to"`
	Amount  int    `json:"amount"`
	Millis  int    `json:"millis"`           // the delay of its timer, or of the response to its fetch
	Refused bool   `json:"refused,omitzero"` // by its receiver
	Held    bool   `json:"held,omitzero"`    // it stays pending until the bank is opened
	Mishap  string `json:"mishap,omitzero"`  // what happens to the first attempt of its fetch
}

func randomTransfer(random *rand.Rand, id int, kind string) bankTransfer {
	transfer := bankTransfer{
		ID:      id,
		Kind:    kind,
		From:    fmt.Sprint("a", random.IntN(bankAccounts)),
		To:      fmt.Sprint("a", random.IntN(bankAccounts)),
		Amount:  1 + random.IntN(1000),
		Millis:  1 + random.IntN(1000),
		Refused: strings.HasPrefix(kind, "awaited") && random.IntN(3) == 0,
	}
	if strings.HasSuffix(kind, "fetch") {
		transfer.Mishap = []string{"", "", "unavailable", "lost response"}[random.IntN(4)]
	}
	return transfer
}

// bankBooking is one step of a transfer on one account.
type bankBooking struct {
	account, step string
	change        int
}

// bookings returns the steps of a finished transfer. Their changes add up to 0.
func (t bankTransfer) bookings() []bankBooking {
	from := "bank." + t.From
	debit := bankBooking{from, "debit", -t.Amount}
	result := bankBooking{from, "result", 0}
	credit := bankBooking{"bank." + t.To, "credit", t.Amount}
	remoteCredit := bankBooking{"branch." + t.To, "credit", t.Amount}

	if t.Refused {
		return []bankBooking{debit, {from, "refund", t.Amount}}
	}

	switch t.Kind {
	case "awaited send":
		return []bankBooking{debit, credit, result}
	case "remote send", "reaction":
		return []bankBooking{debit, remoteCredit}
	case "awaited remote send":
		return []bankBooking{debit, remoteCredit, result}
	case "fetch":
		return []bankBooking{debit, {houseAccount, "charge", t.Amount}}
	case "awaited fetch":
		return []bankBooking{debit, {houseAccount, "charge", 0}, result, credit}
	case "timer":
		return []bankBooking{debit, {from, "timer", 0}, credit}
	case "schedule":
		return []bankBooking{debit, {clockAccount, "tick", 0}, credit}
	}
	return []bankBooking{debit, credit}
}

type bankAccount struct {
	Balance int         `json:"balance"`
	Journal []bankEntry `json:"journal"`
	Ticks   []string    `json:"ticks"` // their ids
}

type bankEntry struct {
	ID   int    `json:"id"`
	Step string `json:"step"`
}

// auditBank compares the books with the transfers. What is unfinished may still become right, but
// what is wrong cannot.
func auditBank(transfers []bankTransfer, books map[string]bankAccount) (unfinished, wrong []string) {
	booked := map[int][]string{}
	for name, account := range books {
		for _, entry := range account.Journal {
			booked[entry.ID] = append(booked[entry.ID], entry.Step+" on "+name)
		}
		for i, tick := range account.Ticks {
			if slices.Contains(account.Ticks[:i], tick) {
				wrong = append(wrong, "the tick "+tick+" was applied again")
			}
		}
	}

	balances := map[string]int{}
	for _, transfer := range transfers {
		var missing []string
		extra := booked[transfer.ID]
		delete(booked, transfer.ID)

		for _, booking := range transfer.bookings() {
			step := booking.step + " on " + booking.account
			i := slices.Index(extra, step)
			if i < 0 {
				missing = append(missing, step)
				continue
			}
			extra = slices.Delete(extra, i, i+1)
			balances[booking.account] += booking.change
		}

		if len(missing) > 0 {
			unfinished = append(unfinished, fmt.Sprintf("transfer %+v lacks %q", transfer, missing))
		}
		if len(extra) > 0 {
			wrong = append(wrong, fmt.Sprintf("transfer %+v has an extra %q", transfer, extra))
		}
	}

	for id, steps := range booked {
		wrong = append(wrong, fmt.Sprintf("transfer %d was never made, but has %q", id, steps))
	}
	for name, account := range books {
		if account.Balance != balances[name] {
			wrong = append(wrong, fmt.Sprintf("%s has the balance %d, want %d", name, account.Balance, balances[name]))
		}
	}
	return unfinished, wrong
}

func TestBank_AuditNamesTheTransfer(t *testing.T) {
	transfers := []bankTransfer{{ID: 7, Kind: "send", From: "a0", To: "a1", Amount: 5}}

	for credits, want := range []string{`lacks ["credit on bank.a1"]`, "", `has an extra ["credit on bank.a1"]`} {
		unfinished, wrong := auditBank(transfers, map[string]bankAccount{
			"bank.a0": {Balance: -5, Journal: []bankEntry{{7, "debit"}}},
			"bank.a1": {Balance: 5 * credits, Journal: slices.Repeat([]bankEntry{{7, "credit"}}, credits)},
		})

		got := strings.Join(slices.Concat(unfinished, wrong), "\n")
		if want == "" && got != "" || want != "" && !(strings.Contains(got, "ID:7") && strings.Contains(got, want)) {
			t.Errorf("with %d credits the audit says %q, want %q", credits, got, want)
		}
	}
}

// clearingHouse is the origin of the bank's fetches. Like a payment provider, it charges once for each
// idempotency key. A key that two transfers share therefore loses a charge.
type clearingHouse struct {
	mu      sync.Mutex
	isOpen  bool
	keys    map[int]string  // the idempotency key of each transfer's first attempt
	charged map[string]bool // by idempotency key
	account bankAccount
}

func (h *clearingHouse) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var transfer bankTransfer
	if err := json.NewDecoder(r.Body).Decode(&transfer); err != nil {
		w.WriteHeader(http.StatusServiceUnavailable) // the node was killed while it sent the body
		return
	}

	status, isFirst := h.charge(transfer, r.Header.Get("Idempotency-Key"))
	<-time.After(time.Duration(transfer.Millis) * time.Millisecond)
	if isFirst && transfer.Mishap == "lost response" {
		panic(http.ErrAbortHandler)
	}

	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(transfer) // the node may be gone
}

func (h *clearingHouse) charge(transfer bankTransfer, key string) (status int, isFirst bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	book := func(step string) { h.account.Journal = append(h.account.Journal, bankEntry{transfer.ID, step}) }

	isFirst = h.keys[transfer.ID] == ""
	if isFirst {
		h.keys[transfer.ID] = key
	}
	if key == "" || key != h.keys[transfer.ID] {
		book(fmt.Sprintf("attempt with the idempotency key %q after %q", key, h.keys[transfer.ID]))
	}

	if transfer.Held && !h.isOpen || isFirst && transfer.Mishap == "unavailable" {
		return http.StatusServiceUnavailable, isFirst
	}
	if transfer.Refused {
		return http.StatusPaymentRequired, isFirst
	}

	if !h.charged[key] {
		h.charged[key] = true
		book("charge")
		if transfer.Kind == "fetch" { // the result of an awaited one brings the money back
			h.account.Balance += transfer.Amount
		}
	}
	return http.StatusOK, isFirst
}

func (h *clearingHouse) open() {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.isOpen = true
}

func (h *clearingHouse) hasSeen(transfer bankTransfer) bool {
	h.mu.Lock()
	defer h.mu.Unlock()

	return h.keys[transfer.ID] != ""
}

func (h *clearingHouse) statement() bankAccount {
	h.mu.Lock()
	defer h.mu.Unlock()

	return bankAccount{Balance: h.account.Balance, Journal: slices.Clone(h.account.Journal)}
}
