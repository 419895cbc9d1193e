package runtime_test

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/natstest"
)

// A queue group distributes messages by subscription, not by connection, also across routes.
func TestAssumeSharesOfAQueueGroup(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		wantShares(t, url, url, url)
	})
}

// Without JetStream a cluster holds no elections, so this one is ready at once.
func TestAssumeSharesAcrossRoutes(t *testing.T) {
	t.Parallel()
	urls := natstest.StartCluster(t, 3, natstest.WithoutJetStream()).URLs()
	t.Run("publisher on a third server", func(t *testing.T) { wantShares(t, urls[0], urls[1], urls[2]) })
	t.Run("publisher beside the single subscription", func(t *testing.T) { wantShares(t, urls[0], urls[1], urls[1]) })
}

// wantShares checks that a client with 1 of 100 subscriptions gets about 1% of the messages.
func wantShares(t *testing.T, manyURL, singleURL, publisherURL string) {
	const messages = 4000
	subject := "assume.shares." + nuidNext() // the servers may still know an earlier test's subscribers
	got := make(chan *nats.Msg, 2*messages)
	subscribe := func(url string, times int) (last *nats.Subscription) {
		nc := natstest.Connect(t, url)
		for range times {
			var err error
			last, err = nc.ChanQueueSubscribe(subject, "group", got)
			must(t, err)
		}
		must(t, nc.FlushTimeout(limit))
		return last
	}
	single := subscribe(singleURL, 1)
	subscribe(manyURL, 99)
	publisher := natstest.Connect(t, publisherURL)
	natstest.Eventually(t, limit, "a message arrives", func() bool {
		must(t, publisher.Publish(subject, nil))
		return len(got) > 0
	})
	// The publisher's server learns of remote subscriptions one by one.
	natstest.Eventually(t, limit, "the single subscription gets some messages, and at most 5%", func() bool {
		for range messages {
			must(t, publisher.Publish(subject, nil))
		}
		count, timeout := 0, time.After(limit)
		for range messages {
			select {
			case m := <-got:
				if m.Sub == single {
					count++
				}
			case <-timeout:
				t.Fatal("a message was lost")
			}
		}
		return count > 0 && count <= messages/20
	})
}
