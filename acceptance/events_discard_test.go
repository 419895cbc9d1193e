package acceptance

import (
	"fmt"
	"strings"
	"testing"

	"muster/runtime/natstest"
	"muster/wire"
)

// The byte limit can discard every event of one bucket, and with it the evidence of how far that
// bucket was read. After a restart its keys must still accept writes, and no event may be repeated.
func TestEventsGoOnAfterAllOfABucketAreDiscarded(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.StartOne(t) // a cluster is restarted server by server
		serveProcess(t, s.URL(), "declare", "resolve")
		c := &changeWriter{triggerClient: newTriggerClient(t, s.URL())}
		const before = 140 // more than a key may be ahead of its events
		c.write(before, 1)
		c.checkOneEventEach()

		js, events := eventsStreamInfo(t, c.nc)
		events.Config.MaxBytes = 256 << 10
		if _, err := js.UpdateStream(t.Context(), events.Config); err != nil {
			t.Fatal(err)
		}
		hiveEvents := func() (n int) {
			for _, m := range c.all(wire.StreamEvents) {
				if m.Subject == wire.EventSubject("hive", "h0") {
					n++
				}
			}
			return n
		}
		var backends []string
		for i := range 100 {
			backends = append(backends, fmt.Sprintf(`"b%d":"10.0.0.%d:80"`, i, i+1))
		}
		for i := range 60 {
			mustRequest(t, c.nc, fmt.Sprint("muster.resolve.define.s", i), `{"static":{`+strings.Join(backends, ",")+`}}`).mustDecode(t, &wire.ServiceDefined{})
		}
		natstest.Eventually(t, startLimit, "the hive's events to be discarded", func() bool { return hiveEvents() == 0 })

		s.Restart()
		c.markLost(before)
		c.write(3, 1)
		c.checkOneEventEach()
		if n := hiveEvents(); n != 3 {
			t.Errorf("3 changes after the restart made %d events", n)
		}
	})
}
