package store

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"muster/wire"
)

// silentLog never answers a read, and reports a fixed delay.
type silentLog struct {
	Log
	delay time.Duration
}

func (l silentLog) Delay() time.Duration { return l.delay }

func (silentLog) Last(ctx context.Context, _ string) (Revision, error) {
	<-ctx.Done()
	return Revision{}, ctx.Err()
}

func TestRead_DistinguishesOverloadFromAnOutage(t *testing.T) {
	for _, tc := range []struct {
		delay       time.Duration
		want        wire.Code
		least, most time.Duration
	}{
		{0, wire.Unavailable, time.Second, 2 * time.Second},
		{time.Second, wire.Busy, 5 * time.Second, 8 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			_, err := Read(t.Context(), silentLog{delay: tc.delay}, "key")
			if took := time.Since(start); err == nil || wire.AsError(err).Code != tc.want || took < tc.least || took > tc.most {
				t.Errorf("with a delay of %v: %v after %v, want %s after %v to %v", tc.delay, err, took, tc.want, tc.least, tc.most)
			}
		})
	}
}
