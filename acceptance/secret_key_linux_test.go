package acceptance

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/internal/seal"
	"muster/internal/server/pki"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

func secretsBucket(t testing.TB, nc *nats.Conn) bucket {
	t.Helper()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	return bucket{t, retry(t, "open the bucket", func(ctx context.Context) (jetstream.KeyValue, error) { return js.KeyValue(ctx, wire.BucketSecrets) }), js}
}

// countValues counts the values in the bucket of secrets.
func countValues(b bucket) (inClear, sealed int) {
	b.t.Helper()
	for _, key := range b.keys("_value.") {
		if name, _, isSealed := seal.ParseKey(key); isSealed {
			sealed++
		} else if name != "" {
			inClear++
		}
	}
	return inClear, sealed
}

// waitSealed waits until the bucket of secrets holds n values, all of them sealed.
func waitSealed(b bucket, n int) {
	b.t.Helper()
	natstest.Eventually(b.t, clusterLimit, "the values are sealed", func() bool {
		inClear, sealed := countValues(b)
		return inClear == 0 && sealed == n
	})
}

// checkFetch checks the value that hive h1 gets for a version of the secret db.
func checkFetch(t testing.TB, nc *nats.Conn, version, want string) {
	t.Helper()
	got := retry(t, "fetch the secret", func(ctx context.Context) (*nats.Msg, error) {
		return nc.RequestWithContext(ctx, wire.Subject(wire.Secret, "fetch", "h1", "db", version), nil)
	})
	if string(got.Data) != want {
		t.Errorf("the hive gets %q, want %q", got.Data, want)
	}
}

// keyedServers runs `muster serve` with different keys. The secret db is "first", and is declared on h1.
type keyedServers struct {
	t            *testing.T
	url, version string
	nc           *nats.Conn
	secrets      bucket
}

// startKeyedServers also returns the replica that has stored the secret, which has no key.
func startKeyedServers(t *testing.T) (*keyedServers, *program) {
	k := &keyedServers{t: t, url: natstest.Start(t).URL()}
	keyless := serveProcess(t, k.url)
	k.nc = natstest.Connect(t, k.url)
	k.version, k.secrets = setSecret(t, k.nc, "db", "first"), secretsBucket(t, k.nc)
	createAgent(t, k.nc, "h1", "web", `{"command":["true"],"env":{"DB":{"secret":"db"}}}`)
	return k, keyless
}

// newKey returns the flags that give a replica a new key, and the key's id.
func (k *keyedServers) newKey() (flags []string, id string) {
	secret, file := pki.NewSecret(), filepath.Join(k.t.TempDir(), "secret")
	if err := os.WriteFile(file, secret.Text(), 0o600); err != nil {
		k.t.Fatal(err)
	}
	return []string{"--secret-file", file}, seal.NewKey(secret).ID()
}

// launch starts a replica, and does not wait for it.
func (k *keyedServers) launch(flags []string) *program {
	return launch(k.t, slices.Concat([]string{"serve", "--nats", k.url, "--http", "127.0.0.1:0"}, flags)...)
}

func (k *keyedServers) stop(p *program) {
	p.signal(syscall.SIGTERM)
	p.waitExit(startLimit)
}

func (k *keyedServers) waitLog(p *program, text string) {
	k.t.Helper()
	natstest.Eventually(k.t, startLimit, "the log contains "+text, func() bool { return strings.Contains(p.err.String(), text) })
}

func TestServe_SealsOnlyWithTheRightKey(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		k, keyless := startKeyedServers(t)
		right, rightID := k.newKey()
		wrong, wrongID := k.newKey()
		p := serveProcess(t, k.url, right...)
		k.waitLog(p, "a replica runs an older release, or lacks this --secret-file")
		if inClear, sealed := countValues(k.secrets); inClear != 1 || sealed != 0 {
			t.Fatalf("beside a replica without a key, %d values are in clear and %d are sealed", inClear, sealed)
		}
		k.stop(keyless)
		waitSealed(k.secrets, 1)
		checkFetch(t, k.nc, k.version, "first")
		k.stop(p)

		stored := k.secrets.stream().CachedInfo().State.LastSeq
		for own, flags := range map[string][]string{wrongID: wrong, "missing": nil} {
			cause := "the secrets are sealed with key " + rightID + ", and this replica's key is " + own
			p := k.launch(flags)
			k.waitLog(p, cause)
			for _, op := range []string{"set.db", "set.new", "list", "fetch.h1.db." + k.version} {
				body := map[bool]string{true: "second"}[strings.HasPrefix(op, "set")]
				var reply parsedReply
				natstest.Eventually(t, startLimit, "the replica answers", func() bool {
					var err error
					reply, err = tryRequest(k.nc, startLimit, "muster.secret."+op, body)
					return err == nil
				})
				if e := reply.mustFailWith(t, wire.Unavailable); !strings.Contains(e.Message, cause) {
					t.Errorf("%s with key %s: %s", op, own, e.Message)
				}
			}
			if status, body := p.get("/readyz"); status == http.StatusOK || !strings.Contains(body, rightID) || readyLine.MatchString(p.out.String()) {
				t.Errorf("with key %s, the replica prints %q, and /readyz is %d: %s", own, p.out, status, body)
			}
			k.stop(p)
		}
		if last := k.secrets.stream().CachedInfo().State.LastSeq; last != stored {
			t.Errorf("replicas without the key made %d writes", last-stored)
		}

		serveProcess(t, k.url, right...)
		checkFetch(t, k.nc, k.version, "first")
		if changed, err := client.Secret(k.nc).Set(testContext(t), "db", wire.Raw("second")); err != nil || !changed.Changed {
			t.Errorf("with the right key again: %+v, %v", changed, err)
		}
		waitSealed(k.secrets, 2)
	})
}

func TestServe_ReplacesALostKey(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	k, keyless := startKeyedServers(t)
	k.stop(keyless)
	lost, lostID := k.newKey()
	next, nextID := k.newKey()
	replace := func(id string, flags []string) *program {
		return launch(t, slices.Concat([]string{"serve", "--nats", k.url, "--http", "127.0.0.1:0", "--lost-key", id}, flags)...)
	}
	first := serveProcess(t, k.url, lost...)
	waitSealed(k.secrets, 1)

	p := replace(lostID, next)
	p.waitLog("a running replica still has key " + lostID)
	k.stop(first)
	p.waitReady()
	list := retry(t, "list", func(ctx context.Context) (*wire.Secrets, error) {
		return client.Secret(k.nc).List(ctx, wire.SecretQuery{})
	})
	if len(list.Secrets) != 1 || list.Secrets[0].Error != wire.SecretNotFound {
		t.Errorf("the lost value is not marked: %+v", list)
	}
	setSecret(t, k.nc, "db", "second")
	waitSealed(k.secrets, 2)
	k.stop(p)

	// The key is found again. Only the id that is in force allows the way back.
	p = replace("0123456789abcdef", lost)
	p.waitLog("the secrets are sealed with key " + nextID)
	k.stop(p)
	replace(nextID, lost).waitReady()
	checkFetch(t, k.nc, k.version, "first")
}
