package references

import (
	"context"
	"slices"
	"sync"

	"muster/internal/fleet"
	"muster/runtime/index"
	"muster/runtime/store"
	"muster/wire"
)

// Authorizer decides which files and secrets a hive may fetch.
type Authorizer struct {
	declarations store.Log
	apps         *index.Index // is read only for a request that no declaration allows

	mu       sync.Mutex
	releases map[string]release // by app
}

// release is a version whose release command is about to run on a hive.
type release struct {
	hive string
	keys []string
}

// NewAuthorizer returns an Authorizer that reads nothing before its first use.
func NewAuthorizer(apps, declarations store.Log) *Authorizer {
	a := &Authorizer{declarations: declarations, releases: map[string]release{}}
	a.apps = index.New(apps, func(r wire.Revision) {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.releases, r.Key)
		if app, err := fleet.DecodeApp(r.Value); err == nil && app.ReleaseHive() != "" {
			a.releases[r.Key] = release{app.ReleaseHive(), Keys(app.Candidate.Config)}
		}
	})
	return a
}

// Check fails unless the file or secret with the given key belongs to one of the hive's agents, or to a
// version whose release command the hive is to run. The error does not reveal whether the key exists.
func (a *Authorizer) Check(ctx context.Context, hive, key string) error {
	refusal := checkDeclared(ctx, a.declarations, hive, key)
	if refusal == nil || wire.AsError(refusal).Code != wire.NotDeclared {
		return refusal
	} else if err := a.apps.Sync(ctx); err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range a.releases {
		if r.hive == hive && slices.Contains(r.keys, key) {
			return nil
		}
	}
	return refusal
}
