package rollout

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestEvictIdleCache_DropsBlocksOfACacheInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, v := &function{}, newDriverCache(Deps{})
		f.cache.Store(v)
		v.blocks.Store("ended", []block{{}})
		v.used.Store(true)
		go f.evictIdleCache(t.Context())
		<-time.After(90 * time.Second)
		if _, kept := v.blocks.Load("ended"); kept || f.cache.Load() != v {
			t.Errorf("blocks kept: %t, cache kept: %t; want only the cache", kept, f.cache.Load() == v)
		}
	})
}
