package acceptance

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nkeys"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// With users from muster perms, a revision records the authenticated user. A caller cannot forge
// that with a header or a connection name.
func TestCallerIdentity_CannotBeForged(t *testing.T) {
	tier.Slow(t)
	forEachFormat(t, func(t *testing.T, format string) {
		s := startAuthServer(t, format, "", "function:all", "operator:alice", "operator:bob", "trigger:ci", "admin")
		launch(t, s.argsAs("function.all", "serve", "--http", "127.0.0.1:0")...).waitReady()
		admin := s.connect("admin.admin", nats.CustomInboxPrefix("_INBOX.function.admin.admin"))
		js, err := jetstream.New(admin)
		if err != nil {
			t.Fatal(err)
		}
		by := func(hive string) (who, all string) {
			t.Helper()
			kv, err := js.Stream(context.Background(), wire.BucketStream(wire.BucketWanted))
			if err != nil {
				t.Fatal(err)
			}
			m, err := kv.GetLastMsgForSubject(context.Background(), wire.KeySubject(wire.BucketWanted, hive))
			if err != nil {
				t.Fatal(err)
			}
			return m.Header.Get(wire.HeaderCEAuthID), fmt.Sprint(m.Header) + string(m.Data)
		}
		alice, bob := s.connect("operator.alice"), s.key(t, "operator.bob")
		for _, user := range []string{"operator.alice", "operator.bob"} {
			mustRequest(t, s.connect(user), "muster.declare.set.h1.web-"+strings.TrimPrefix(user, "operator."), `{"state":"up"}`,
				wire.HeaderRequestInfo, `{"user":"`+bob+`","acc":"MUSTER"}`, "nats-request-info", `{"user":"`+bob+`"}`)
			who, all := by("h1")
			if who != s.key(t, user) {
				t.Errorf("a request of %s is attributed to %q, but its key is %s", user, who, s.key(t, user))
			}
			if strings.Contains(all, "127.0.0.1") || strings.Contains(all, "eyJ") {
				t.Errorf("an address or a token is kept: %s", all)
			}
		}
		var past wire.History
		mustRequest(t, alice, "muster.declare.history.h1", "").mustDecode(t, &past)
		if len(past.Changes) != 2 || past.Changes[0].By != bob || past.Changes[1].By != s.key(t, "operator.alice") || !past.Complete {
			t.Errorf("history shows %+v", past)
		}
		if err := s.connect("trigger.ci").Publish("muster.trigger.declare.set.h2.web",
			[]byte(`{"specversion":"1.0","id":"7","source":"/ci","type":"deploy","data":{"state":"up"}}`)); err != nil {
			t.Fatal(err)
		}
		natstest.Eventually(t, startLimit, "the trigger is done", func() bool {
			return mustRequest(t, alice, "muster.declare.view.h2", "").failure == nil
		})
		if who, _ := by("h2"); who != "trigger:/ci" {
			t.Errorf("a trigger's change is by %q", who)
		}
	})
}

// key returns a user's public key.
func (s *authServer) key(t *testing.T, user string) string {
	t.Helper()
	for _, ending := range []string{".nk", ".creds"} {
		text, err := os.ReadFile(filepath.Join(s.dir, user+ending))
		if err != nil {
			continue
		}
		pair, err := nkeys.ParseDecoratedNKey(text)
		if err != nil {
			t.Fatal(err)
		}
		public, err := pair.PublicKey()
		if err != nil {
			t.Fatal(err)
		}
		return public
	}
	t.Fatalf("no key of %s", user)
	return ""
}
