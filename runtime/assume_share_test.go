package runtime_test

import (
	"testing"

	"github.com/nats-io/nats.go"

	"muster/runtime/natstest"
)

// One more subscription is one more share of what a queue group gets, on one server and over routes.
func TestAssumeSharesOfAQueueGroup(t *testing.T) {
	t.Parallel()
	one := natstest.Start(t).URL()
	cluster := natstest.StartCluster(t, 3).URLs()
	for name, at := range map[string][3]string{
		"one server":     {one, one, one},
		"three servers":  {cluster[0], cluster[1], cluster[2]},
		"beside the few": {cluster[0], cluster[1], cluster[1]},
	} {
		t.Run(name, func(t *testing.T) {
			many, few, from := natstest.Connect(t, at[0]), natstest.Connect(t, at[1]), natstest.Connect(t, at[2])
			subject := "assume.shares." + nuidNext() // servers may still know the subscribers of the case before
			const shares, messages = 99, 4000
			got := make(chan *nats.Msg, messages)
			var lines []*nats.Subscription
			listen := func(nc *nats.Conn, times int) {
				for range times {
					sub, err := nc.ChanQueueSubscribe(subject, "group", got)
					if err != nil {
						t.Fatal(err)
					}
					lines = append(lines, sub)
				}
				if err := nc.Flush(); err != nil {
					t.Fatal(err)
				}
			}
			listen(few, 1)
			listen(many, shares)
			natstest.Eventually(t, limit, "anybody is heard of where the messages come from", func() bool {
				must(t, from.Publish(subject, nil))
				return len(got) > 0
			})
			natstest.Eventually(t, limit, "each is heard of where the messages come from", func() bool {
				for range 200 { // that the one gets none of them, where there is one, has odds of one to seven
					if err := from.Publish(subject, nil); err != nil {
						t.Fatal(err)
					}
				}
				seen := map[*nats.Subscription]bool{}
				for range 200 {
					select {
					case m := <-got:
						seen[m.Sub] = true
					case <-within(t).Done():
						t.Fatal("a message was lost")
					}
				}
				return seen[lines[0]] && len(seen) > shares/2
			})
			for range messages {
				if err := from.Publish(subject, nil); err != nil {
					t.Fatal(err)
				}
			}
			ones := 0
			for range messages {
				select {
				case m := <-got:
					if m.Sub == lines[0] {
						ones++
					}
				case <-within(t).Done():
					t.Fatal("a message was lost")
				}
			}
			if ones > messages/20 {
				t.Errorf("who subscribes once of a hundred times got %d of %d messages", ones, messages)
			}
		})
	}
}
