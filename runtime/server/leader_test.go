package server

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

func TestSoleUntil(t *testing.T) {
	requested := at(10)
	for name, c := range map[string]struct {
		silent []float64 // seconds since each follower was active; 0 for never
		want   time.Time
	}{
		"one copy":                     {nil, time.Time{}},
		"both followers are active":    {[]float64{0.2, 0.1}, at(12.9)},
		"one of two is down":           {[]float64{60, 0.5}, at(12.5)},
		"one of two was never active":  {[]float64{0, 0.5}, at(12.5)},
		"cut off from both":            {[]float64{6, 5}, at(8)},
		"a new leader without contact": {[]float64{0, 0}, requested},
		"two of four make a majority":  {[]float64{60, 2, 1, 0}, at(11)},
		"one of four does not":         {[]float64{60, 9, 1, 0}, at(4)},
		"a single follower":            {[]float64{1}, at(12)},
	} {
		info := &jetstream.ClusterInfo{}
		for _, s := range c.silent {
			info.Replicas = append(info.Replicas, &jetstream.PeerInfo{Active: time.Duration(s * float64(time.Second))})
		}
		if got := SoleUntil(info, requested); !got.Equal(c.want) {
			t.Errorf("%s: until %v, want %v", name, got, c.want)
		}
	}
	if !SoleUntil(nil, requested).IsZero() {
		t.Error("a standalone server's leadership has a time limit")
	}
}
