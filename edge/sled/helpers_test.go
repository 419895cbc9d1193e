package sled

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"muster/functions/join/quorum"
	"muster/wire"
)

// This file holds fixtures and assertions that the package's tests share.

// rack is the ID of the rack in all tests.
const rack = "9bb7e0c4-0000-4000-8000-000000000001"

// board returns the baseboard of the i-th test sled, counting from 1.
func board(i int) wire.Baseboard {
	return wire.Baseboard{PartNumber: "913-0000019", SerialNumber: fmt.Sprintf("2FAKE%03d", i)}
}

func boards(n int) []wire.Baseboard {
	list := make([]wire.Baseboard, n)
	for i := range list {
		list[i] = board(i + 1)
	}
	return list
}

func newKey(t testing.TB) quorum.ExchangeKey {
	t.Helper()
	key, err := quorum.NewExchangeKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// keyring holds the exchange keys of a rack's sleds. It builds their initial states and the
// requests that a coordinator would send them.
type keyring struct {
	t    testing.TB
	keys map[wire.Baseboard]quorum.ExchangeKey
}

func newKeyring(t testing.TB, n int) *keyring {
	c := &keyring{t: t, keys: map[wire.Baseboard]quorum.ExchangeKey{}}
	for _, b := range boards(n) {
		c.keys[b] = newKey(t)
	}
	return c
}

func (c *keyring) fresh(b wire.Baseboard) *state { return newState(b, c.keys[b]) }

// deal generates an epoch's secret and shares for the first n sleds, with sled 1 as coordinator.
func (c *keyring) deal(epoch uint64, n int, prior quorum.Secrets) quorum.Deal {
	c.t.Helper()
	d, err := quorum.Split(rand.Reader, quorum.Plan{RackID: rack, Epoch: epoch, Coordinator: board(1), Members: boards(n), Prior: prior})
	if err != nil {
		c.t.Fatal(err)
	}
	return d
}

// prepare returns the request in which the coordinator sends a member its share of d.
func (c *keyring) prepare(d quorum.Deal, to wire.Baseboard) quorum.Prepare {
	c.t.Helper()
	sender := c.keys[d.Config.Coordinator]
	sealed, err := sender.Seal(rand.Reader, d.Shares[to], c.keys[to].Public())
	if err != nil {
		c.t.Fatal(err)
	}
	p := quorum.Prepare{Config: d.Config, Share: sealed, SenderKey: sender.Public()}
	for _, b := range d.Config.Baseboards() {
		p.Keys = append(p.Keys, quorum.MemberKey{Member: b, Key: c.keys[b].Public()})
	}
	return p
}

func commitments(t *testing.T, d quorum.Deal) string {
	t.Helper()
	text, err := d.Commitments.MarshalText()
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func reconfigureRequest(epoch uint64, last *uint64, members ...wire.Baseboard) quorum.Reconfigure {
	return quorum.Reconfigure{
		RackID: rack, Epoch: epoch, LastCommittedEpoch: last, Threshold: quorum.Threshold(len(members)), Members: members,
	}
}

func ptr[T any](v T) *T { return &v }

// must returns a function that fails the test if a state transition returned an error.
func must(t testing.TB) func(*state, error) *state {
	return func(s *state, err error) *state {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
}

// code returns the wire error code of err, or "" if err is nil.
func code(err error) wire.Code {
	if err == nil {
		return ""
	}
	return wire.AsError(err).Code
}

// logBuffer collects log output. It is safe for concurrent use.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// logger returns a logger that writes all levels, including debug, to the buffer.
func (l *logBuffer) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// secrets returns the secret values in s, in each encoding in which they might leak.
func secrets(s *state) []string {
	var raw [][]byte
	seed, _ := s.key.Reveal()
	list := []string{string(seed)}
	for _, p := range s.epochs {
		raw = append(raw, p.share.Reveal())
	}
	if s.coordination != nil {
		for _, share := range s.coordination.shares {
			raw = append(raw, share.Reveal())
		}
	}
	for _, b := range raw {
		list = append(list, base64.StdEncoding.EncodeToString(b), base64.StdEncoding.EncodeToString(b[32:]),
			fmt.Sprintf("%x", b), fmt.Sprintf("%x", b[32:]), fmt.Sprint(b), string(b))
	}
	if s.network != nil {
		list = append(list, secretsOf(s.network.config)...)
	}
	return list
}

// assertNoSecrets fails the test if text contains a secret from any of the states.
func assertNoSecrets(t testing.TB, text string, states ...*state) {
	t.Helper()
	for _, s := range states {
		for _, secret := range secrets(s) {
			if strings.Contains(text, secret) {
				t.Errorf("a secret of %v is shown", s.baseboard)
			}
		}
	}
}

var _ io.Writer = (*logBuffer)(nil)

// newSled returns a sled that has no NATS connection.
func newSled(t testing.TB, dir string, b wire.Baseboard, log *logBuffer) *Sled {
	t.Helper()
	s, err := New(Config{Baseboard: b, Dir: dir, Log: log.logger(), Output: log})
	if err != nil {
		t.Fatal(err)
	}
	s.connSeq = func() uint64 { return 1 }
	t.Cleanup(func() { s.Close() })
	return s
}
