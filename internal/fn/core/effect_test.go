package core

import (
	"testing"
	"time"
)

func TestOnlyAnEndlessChainOfResultsRests(t *testing.T) {
	f := New[struct{}]("pages", "key")
	fetch := Awaited{Op: EffectFetch, ReplyTo: ReplyTo{Result: "page"}}

	in := Input{Key: "k"}
	for step := 1; step <= FastSteps+2; step++ {
		in.ID, in.Time = "id", time.Unix(1e9, 0)
		in.Hops++ // the op makes the next fetch
		messages, _, err := f.Outcome(fetch, in, []byte("{}"), nil)
		if err != nil || messages[0].Hops != 0 || messages[0].Due.After(in.Time) != (step > FastSteps) {
			t.Fatalf("step %d: %+v, %v", step, messages, err)
		}
		in = messages[0].Input()
	}
}
