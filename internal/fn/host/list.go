package host

import (
	"context"
	"slices"
	"time"

	"muster/internal/fn/core"
	"muster/internal/parallel"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// skipDeletedFor is how long list searches beyond a page whose keys have all been deleted.
const skipDeletedFor = time.Second

type listReply struct {
	Records []listLine `json:"records"`
	Next    string     `json:"next"`
}

type listLine struct {
	Key      string    `json:"key"`
	Revision uint64    `json:"revision"`
	Updated  time.Time `json:"updated"`
}

// list returns a page of keys. Deleted keys may count towards the limit, so a page may be short.
func (h *host) list(ctx context.Context, r *spec.Request[wire.Page]) (any, error) {
	limit, err := spec.CheckPage(wire.Page{Limit: r.Body.Limit}, 1)
	if err == nil && r.Body.After != "" {
		err = wire.CheckKey("after", r.Body.After)
	}
	if err != nil {
		return nil, err
	}

	began := time.Now()
	page, err := h.listAfter(ctx, r.Body.After, limit)
	for err == nil && len(page.Records) == 0 && page.Next != "" && time.Since(began) < skipDeletedFor {
		page, err = h.listAfter(ctx, page.Next, limit)
	}
	return page, err
}

func (h *host) listAfter(ctx context.Context, key string, limit int) (page listReply, err error) {
	after := wire.EscapeKey(key)
	keys, err := h.index.keysFrom(ctx, after, limit+1)
	if err != nil {
		return page, err
	}

	keys, page.Next = spec.CutPage(keys, after, limit)
	page.Next = core.KeyOf(page.Next)
	page.Records, err = parallel.Map(ctx, keys, func(ctx context.Context, key string) (listLine, error) {
		rev, err := store.Read(ctx, h.bucket, key)
		// An unreadable record does not expire.
		decode := func() error { _, err := h.def.Decode(rev.Value); return err }
		if rev.Absent() || h.def.Expired(rev.Time, h.now()) && store.CatchPanic(decode) == nil {
			return listLine{}, err
		}
		return listLine{core.KeyOf(key), rev.Revision, rev.Time}, err
	})
	page.Records = slices.DeleteFunc(page.Records, func(l listLine) bool { return l.Key == "" })
	return page, err
}
