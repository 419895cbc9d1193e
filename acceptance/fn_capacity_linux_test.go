package acceptance

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
	"muster/internal/reserve"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestCapacity_OneNode(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	checkCapacity(t, startServerCluster(t, 1))
}

func TestCapacity_ThreeNodes(t *testing.T) {
	tier.Full(t)
	t.Parallel()
	checkCapacity(t, startServerCluster(t, 3))
}

// checkCapacity checks the numbers of functions in docs/limits.md, and the refusal at each limit.
func checkCapacity(t *testing.T, c *serverCluster) {
	const storage, perFunction = 10 << 30, reserve.FirstBucketLimit + reserve.FirstEventsLimit
	js, err := jetstream.New(c.connect(c.admin(0)))
	if err != nil {
		t.Fatal(err)
	}
	triggers := func() *jetstream.StreamInfo {
		return retry(t, "the triggers", func(ctx context.Context) (jetstream.Stream, error) {
			return js.Stream(ctx, wire.StreamTriggers)
		}).CachedInfo()
	}
	limitConsumers := func(limit int) {
		config := triggers().Config
		config.MaxConsumers = limit
		retry(t, "a new limit", func(ctx context.Context) (jetstream.Stream, error) { return js.UpdateStream(ctx, config) })
	}
	deploy := func(name string, version int) []string {
		return []string{"function", "deploy", c.writeFile("index.js", counterSource(name, version, "")), "--context", c.admin(0)}
	}
	checkRefused := func(name, advice string, consumers int) {
		c.refused(3, advice, deploy(name, 1)...)
		natstest.Eventually(t, clusterLimit, name+" has no bucket and no consumer", func() bool {
			_, err := js.Stream(t.Context(), wire.BucketStream(custom.Bucket(name)))
			return errors.Is(err, jetstream.ErrStreamNotFound) && triggers().State.Consumers == consumers
		})
		if list := c.asAdmin("function", "list"); strings.Contains(list, name) {
			t.Errorf("%s is listed: %s", name, list)
		}
	}

	builtIn := triggers().State.Consumers
	reserved := int64(retry(t, "the account", js.AccountInfo).ReservedStore)
	var fit int64
	for reserve.Admits(storage, reserved+fit*perFunction) {
		fit++
	}
	manual := strings.Join(readLines(t, "../docs/limits.md"), "\n")
	for _, want := range []string{fmt.Sprintf("| %d in 10 GB", fit), fmt.Sprintf("| %d |", (1000-builtIn)/2)} {
		if !strings.Contains(manual, want) {
			t.Errorf("docs/limits.md lacks %q", want)
		}
	}

	// This stream stands for all functions but the last that fits.
	retry(t, "a reservation", func(ctx context.Context) (jetstream.Stream, error) {
		return js.CreateStream(ctx, jetstream.StreamConfig{Name: "others", MaxBytes: (fit - 1) * perFunction, Replicas: len(c.nodes)})
	})

	limitConsumers(builtIn + 1)
	checkRefused("final", "--max-consumers", builtIn)

	limitConsumers(builtIn + 2)
	c.must(deploy("final", 1)...)
	checkRefused("surplus", "raise --max-file-store", builtIn+2)
	c.must(deploy("final", 2)...)
}
