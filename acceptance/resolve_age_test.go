package acceptance

import (
	"testing"
	"time"

	"muster/functions/resolve/dns/dnstest"
	"muster/runtime/natstest"
	"muster/wire"
)

// DNS has said the same for 12 s, then it is silent, and no replica runs until all copies of answers are gone. The next one knows
// when DNS last said it, not only since when.
func TestAgeIsThatOfTheLastConfirmation(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		n := natstest.Start(t)
		nc := natstest.Connect(t, n.URL())
		first := startResolve(t, n.URL(), "resolve")
		server := dnstest.Start(t)
		server.Zone(zone("mgs", 1, 2)...)
		defineDNS(t, nc, first.subject, "mgs", server)
		natstest.Eventually(t, startLimit, "it is resolved", func() bool {
			f, err := tryLookup(nc, first, "mgs", "")
			return err == nil && f.Status == wire.StatusFresh && len(f.Backends) == 2
		})
		<-time.After(12 * time.Second)
		silent := time.Now()
		server.All(dnstest.Silent())
		first.stop()
		copies := openKV(t, nc, wire.BucketResolved)
		if err := copies.Purge(testContext(t), "mgs"); err != nil { // it would be gone in 12 s
			t.Fatal(err)
		}
		next := startResolve(t, n.URL(), "resolve")
		for range 3 { // as it starts, and while it asks DNS itself
			var f lookupResult
			natstest.Eventually(t, startLimit, "there is an answer", func() bool {
				var err error
				f, err = tryLookup(nc, next, "mgs", "")
				return err == nil && f.Status == wire.StatusStale
			})
			// The last confirmation came within its TTL before, and is stored every 3 s.
			if age, since := time.Duration(f.AgeMS)*time.Millisecond, time.Since(silent); age > since+6*time.Second || age < since-2*time.Second {
				t.Errorf("%v after DNS fell silent its answer is %v old: %s", since, age, f.raw)
			}
			<-time.After(time.Second)
		}
	})
}
