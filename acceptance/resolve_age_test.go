package acceptance

import (
	"testing"
	"time"

	"muster/functions/resolve/dns/dnstest"
	"muster/runtime/natstest"
	"muster/wire"
)

// DNS returns the same answer for 12 s and then falls silent, and no replica runs until the
// published answers are gone. The next replica reports the age since the last confirmation, not
// since the last change.
func TestAgeIsThatOfTheLastConfirmation(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		n := natstest.Start(t)
		nc := natstest.Connect(t, n.URL())
		first := startResolve(t, n.URL(), "resolve")
		server := dnstest.Start(t)
		server.Zone(zone("mgs", 1, 2)...)
		defineDNS(t, nc, first.subject, "mgs", server)
		natstest.Eventually(t, startLimit, "the service is resolved", func() bool {
			f, err := tryLookup(nc, first, "mgs", "")
			return err == nil && f.Status == wire.StatusFresh && len(f.Backends) == 2
		})
		<-time.After(12 * time.Second)
		silent := time.Now()
		server.All(dnstest.Silent())
		first.stop()
		copies := openKV(t, nc, wire.BucketResolved)
		if err := copies.Purge(testContext(t), "mgs"); err != nil { // it would expire in 12 s
			t.Fatal(err)
		}
		next := startResolve(t, n.URL(), "resolve")
		for range 3 { // at its start, and while it queries DNS
			var f lookupResult
			natstest.Eventually(t, startLimit, "there is an answer", func() bool {
				var err error
				f, err = tryLookup(nc, next, "mgs", "")
				return err == nil && f.Status == wire.StatusStale
			})
			// The last confirmation was at most one TTL earlier, and is stored every 3 s.
			if age, since := time.Duration(f.AgeMS)*time.Millisecond, time.Since(silent); age > since+6*time.Second || age < since-2*time.Second {
				t.Errorf("%v after DNS fell silent its answer is %v old: %s", since, age, f.raw)
			}
			<-time.After(time.Second)
		}
	})
}
