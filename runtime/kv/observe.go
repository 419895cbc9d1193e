package kv

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/health"
	"muster/runtime/server"
	"muster/wire"
)

// Observe returns the state of the streams and buckets that this process uses, and their storage
// quotas. It omits streams that do not exist or that the NATS user may not inspect; those appear as
// checks of the /readyz endpoint. The quotas are nil if a request for them fails.
func (a *Account) Observe(ctx context.Context) ([]health.Stream, []health.Quota) {
	if !a.link.NC.IsConnected() {
		return nil, nil
	}
	allowed := a.permissions(ctx)
	names := slices.DeleteFunc(a.streamNames(), func(name string) bool { return !allowed.Covers(wire.APIStreamInfo(name)) })
	streams := make([]health.Stream, len(names))
	var requests sync.WaitGroup
	for i, name := range names {
		requests.Go(func() {
			if s, err := a.link.JS.Stream(ctx, name); err == nil {
				streams[i] = health.StreamOf(s.CachedInfo())
			} else if !errors.Is(err, jetstream.ErrStreamNotFound) {
				streams[i] = health.Stream{Name: name, Error: server.AsUnavailable("stream "+name, err).Message}
			}
		})
	}
	var account *jetstream.AccountInfo
	var err error
	if allowed.Covers(wire.APIInfo) {
		account, err = a.accountInfo(ctx)
	}
	requests.Wait()
	streams = slices.DeleteFunc(streams, func(s health.Stream) bool { return s.Name == "" })
	// maxFileStore is the server's max_file_store. Unless Muster's configuration gives it, measure
	// it by testing how many more bytes a stream could reserve. The tests are dry runs of creating
	// the events stream, and need the permission for that.
	maxFileStore := a.capacity.configured
	if err == nil && maxFileStore == 0 && allowed.Covers(wire.APIStreamCreate(wire.StreamEvents)) {
		maxFileStore, err = a.measureMaxFileStore(ctx, reservedBytes(streams, account))
		if account != nil {
			// Compare with the account's limit for streams that have one copy.
			if limit := health.AccountQuota(account, 1).Limit; limit > 0 && maxFileStore >= limit-limit/100 {
				maxFileStore = 0 // within 1%: the measurement found the account's limit, not the server's
			}
		}
	}
	if err != nil {
		return streams, nil
	}
	return streams, health.Quotas(streams, account, maxFileStore)
}

// reservedBytes returns the sum of max_bytes over the account's streams, or over the given streams
// if account is nil.
func reservedBytes(streams []health.Stream, account *jetstream.AccountInfo) (sum int64) {
	if account != nil {
		return int64(account.ReservedStore)
	}
	for _, s := range streams {
		sum += s.MaxBytes
	}
	return sum
}

// streamNames returns the sorted names of all streams that this process uses, including those of
// buckets.
func (a *Account) streamNames() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	names := slices.Collect(maps.Keys(a.streams))
	for _, bucket := range a.buckets {
		names = append(names, bucket.stream)
	}
	slices.Sort(names)
	return names
}

// permissions returns the subjects on which the NATS user may publish. If the request fails or the
// reply has no permissions, the result allows every subject.
func (a *Account) permissions(ctx context.Context) server.Subjects {
	var user server.User
	if a.link.Ask(ctx, wire.APIUserInfo, nil, &user) != nil || user.Data.Permissions == nil {
		return server.Subjects{}
	}
	return user.Data.Permissions.Publish
}

func (a *Account) accountInfo(ctx context.Context) (*jetstream.AccountInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, a.link.Timeout())
	defer cancel()
	return a.link.JS.AccountInfo(ctx)
}
