package glance

import (
	"context"
	"fmt"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/spec"
	"muster/wire"
)

const deadList = "muster dead list"

// dead counts the dead triggers. What is in them only role dead may read.
func (e *Eye) dead(ctx context.Context) (s spec.Summary, err error) {
	js, err := jetstream.New(e.nc)
	if err != nil {
		return s, fmt.Errorf("set up JetStream: %w", err)
	}
	err = e.try(ctx, wire.APIStreamInfo(wire.StreamDead), func(ctx context.Context) error {
		stream, err := js.Stream(ctx, wire.StreamDead)
		if err != nil {
			return fmt.Errorf("look at stream %s: %w", wire.StreamDead, err)
		}
		if state := stream.CachedInfo().State; state.Msgs > 0 {
			s.Add(spec.Finding{
				Name: fmt.Sprint("#", state.FirstSeq), State: "failed", Grade: spec.Wrong, Since: state.FirstTime,
				Detail: "it failed for good, and waits to be replayed", More: deadList,
			})
			s.Counts[0].N = int(state.Msgs)
		}
		return nil
	})
	return s, err
}
