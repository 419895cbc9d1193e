// Package secret is the function that stores the secrets which agents need, and serves them to
// hives. Start with [New].
//
// A secret's record lists its versions, and each value is a further key of the same bucket. A config
// names one version, so setting a secret changes no agent. If the replicas have a key, the values are
// sealed with it.
//
// A value leaves the bucket only in a reply to a hive whose declaration names its version, or
// through [WebhookKeys]. The function therefore has no triggers, no events and no op that shows a value.
// Its errors never quote a request body.
package secret

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"muster/functions/internal/references"
	"muster/internal/parallel"
	"muster/internal/seal"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// Deps holds the function's dependencies. The zero value describes the function without serving it.
type Deps struct {
	Bus *runtime.Bus
	Log *slog.Logger

	Key *seal.Key // nil to store values in clear
	// Replicas is how many replicas must have the key before existing values are sealed, if that is known.
	Replicas int

	Deployments store.Log // nil unless the process hosts functions
}

type function struct {
	bucket  *runtime.Bucket
	records *store.Store[*record]
	holders references.Holders
	access  *references.Authorizer
	users   *references.Users
	sealing sealing
	log     *slog.Logger
}

func newFunction(deps Deps) *function {
	f := &function{log: deps.Log, sealing: sealing{key: deps.Key, replicas: deps.Replicas}}
	f.sealing.problem.Store(&notChecked)
	if bus := deps.Bus; bus != nil {
		f.sealing.list = bus.Replicas
		f.bucket = bus.Bucket(spec.Secrets)
		f.records = runtime.Store(f.bucket, codec)
		f.holders = references.Holders{
			Apps: bus.Bucket(spec.Apps), Rollouts: bus.Bucket(spec.Rollouts), Declarations: bus.Bucket(spec.Wanted), Reports: bus.Bucket(spec.Reported),
			Deployments: deps.Deployments,
		}
		f.access = references.NewAuthorizer(f.holders.Apps, f.holders.Declarations)
		f.users = references.NewUsers(f.holders.Apps, f.holders.Declarations)
	}
	return f
}

// New returns the secret function.
func New(deps Deps) runtime.Function {
	f := newFunction(deps)
	secret := []string{"secret"}
	return runtime.Function{
		Name: wire.Secret, Version: "1.0.0", Description: "stores the secrets of agents", Added: true,
		Glance:  statusSection,
		Buckets: append([]runtime.Use{{Bucket: spec.Secrets, Writes: true}}, references.HolderUses()...),
		Keys:    []runtime.Key{{Bucket: wire.BucketSecrets, Key: seal.ClearKey("*", "*"), Writes: true}},
		Asks:    []spec.Ask{{Function: wire.Secret, Subject: wire.Ping(wire.Secret)}},
		Tasks:   []func(context.Context){references.Collector(deps.Log, f.collect), f.settleSealing},
		Ready:   f.checkKey, Metadata: map[string]string{keyIDField: deps.Key.ID()},
		AfterRestore: func(ctx context.Context, _ string) error { // keeps every version for another day
			return f.age(ctx, func() (references.InUse, error) {
				return references.InUse{references.Everything: {Holder: "a restore"}}, nil
			})
		},
		Ops: []runtime.Op{
			runtime.NewOp[wire.SecretQuery, wire.Secrets](runtime.Op{
				Name: "list", Description: "lists the secrets, without their values",
				Command: spec.Command{Lists: "secret", Omit: []string{"outdated"}, Help: map[string]string{"names": "List only these secrets."}},
			}, f.list),
			runtime.NewOp[wire.Raw, wire.SecretChanged](runtime.Op{
				Name: "set", Description: "stores a new version of a secret, and restarts nothing", IDs: secret, Changes: true, NoTrigger: true,
				Codes:   []wire.Code{wire.RequestIDReused, wire.CorruptRecord, wire.Contended},
				Command: spec.Command{Examples: []string{"db < password.txt", "tls-key -f server.key"}, Omit: []string{"outdated"}},
			}, f.set),
			runtime.NewOp[struct{}, wire.SecretChanged](runtime.Op{
				Name: "remove", Description: "deletes a secret that is not in use", IDs: secret, Changes: true, NoTrigger: true,
				Codes:   []wire.Code{wire.InUse, wire.RequestIDReused, wire.CorruptRecord, wire.Contended},
				Command: spec.Command{Examples: []string{"db"}, Timeout: 30 * time.Second},
			}, f.remove),
			runtime.NewOp[struct{}, wire.Raw](runtime.Op{
				Name: "fetch", Description: "sends a hive a secret that its declaration names", IDs: []string{"hive", "secret", "version"}, Private: true,
				Codes: []wire.Code{wire.NotDeclared, wire.SecretNotFound, wire.CorruptRecord},
			}, f.fetch),
		},
	}
}

func (f *function) set(ctx context.Context, r *runtime.Request[wire.Raw]) (any, error) {
	name, value := r.IDs[0], r.Body
	if len(value) == 0 {
		return nil, wire.Invalid("", "the secret is empty; give its value on standard input, or as the request's body")
	} else if len(value) > wire.SecretMax {
		return nil, store.TooLarge("the secret", len(value), wire.SecretMax)
	}
	isSealing, obstacle, err := f.beginSealing(ctx)
	if err != nil {
		return nil, err
	} else if isSealing && r.Origin.Digest != "" {
		r.Origin.Digest = f.sealing.key.Blind(r.Origin.Digest) // the idempotency record stores it
	}
	result, err := f.records.UpdateAlone(ctx, name, r.Origin, func(secret *record, _ store.Position) (v store.Decision, err error) {
		if secret.Newest != "" {
			newest, err := f.value(ctx, name, secret.Newest)
			if err != nil && wire.AsError(err).Code != wire.SecretNotFound || bytes.Equal(newest, value) {
				return v, err
			}
		}
		if err := secret.add(version{ID: strings.ToLower(rand.Text()[:12]), Set: f.bucket.Now().UTC(), By: r.Origin.By}); err != nil {
			return v, err
		}
		entry := store.Entry{Key: seal.ClearKey(name, secret.Newest), Value: value}
		if isSealing {
			entry = f.sealed(name, secret.Newest, value)
		}
		return store.Decision{Changed: true, With: []store.Entry{entry}}, nil
	})
	if err != nil {
		return nil, err
	}
	reply := wire.SecretChanged{Secret: name, Version: result.Doc.Newest, Changed: result.Changed}
	reply.Outdated, reply.Warning = f.outdated(name, result.Doc, f.syncUsers(ctx, result.Doc))
	if obstacle != "" {
		reply.Warning = strings.TrimSuffix("the value is not sealed yet, because "+obstacle+"; "+reply.Warning, "; ")
	}
	return reply, nil
}

func (f *function) remove(ctx context.Context, r *runtime.Request[struct{}]) (any, error) {
	name := r.IDs[0]
	result, err := f.records.UpdateAlone(ctx, name, r.Origin, func(secret *record, at store.Position) (v store.Decision, err error) {
		if at.Revision == 0 {
			return v, nil
		}
		used, err := f.holders.Scan(ctx)
		if err != nil {
			return v, err
		}
		if holder := used.SecretHolder(name); holder != "" {
			return v, wire.Errorf(wire.InUse, "secret %s is in use by %s; an app uses a secret for as long as it keeps a version that names it, for rollbacks", name, holder)
		}
		deletions, err := f.deletions(ctx, name, secret.Versions)
		return store.Decision{Removed: true, With: deletions}, err
	})
	return wire.SecretChanged{Secret: name, Changed: result.Changed}, err
}

func (f *function) names(ctx context.Context) ([]string, error) {
	keys, err := f.records.Keys(ctx)
	return slices.DeleteFunc(keys, func(key string) bool { return !wire.ValidName(key) }), err
}

func (f *function) list(ctx context.Context, r *runtime.Request[wire.SecretQuery]) (any, error) {
	limit, err := runtime.CheckPage(wire.Page{After: r.Body.After, Limit: r.Body.Limit}, 1)
	if err != nil {
		return nil, err
	}
	names, err := f.names(ctx)
	if err != nil {
		return nil, err
	}
	if r.Body.Names != nil {
		names = slices.DeleteFunc(names, func(name string) bool { return !slices.Contains(r.Body.Names, name) })
	}
	var page wire.Secrets
	names, page.Next = runtime.CutPage(names, r.Body.After, limit)
	var unreadable sync.Map // the names of the secrets whose newest value is lost
	records, err := parallel.Map(ctx, names, func(ctx context.Context, name string) (*record, error) {
		stored, err := f.records.View(ctx, name)
		if err != nil && wire.AsError(err).Code == wire.CorruptRecord {
			return nil, nil //nolint:nilnil // listed as corrupt below
		} else if err != nil || stored.Doc.Newest == "" {
			return stored.Doc, err
		}
		if _, err = f.value(ctx, name, stored.Doc.Newest); err != nil && wire.AsError(err).Code == wire.SecretNotFound {
			unreadable.Store(name, true)
			err = nil
		}
		return stored.Doc, err
	})
	if err != nil {
		return nil, err
	}
	syncErr := f.syncUsers(ctx, records...)
	for i, secret := range records {
		if secret == nil {
			page.Secrets = append(page.Secrets, wire.SecretLine{Secret: names[i], Error: wire.CorruptRecord})
		} else if len(secret.Versions) > 0 { // otherwise it was removed
			newest := secret.Versions[len(secret.Versions)-1]
			line := wire.SecretLine{Secret: names[i], Version: newest.ID, Set: newest.Set, By: newest.By}
			line.Outdated, line.Warning = f.outdated(names[i], secret, syncErr)
			if _, isLost := unreadable.Load(names[i]); isLost {
				line.Error, line.Warning = wire.SecretNotFound, "its value is missing, or is sealed with a lost key; run muster secret set "+names[i]
			}
			page.Secrets = append(page.Secrets, line)
		}
	}
	return page, nil
}

// fetch relies on NATS permissions: only a hive may publish to the subject with its name.
func (f *function) fetch(ctx context.Context, r *runtime.Request[struct{}]) (any, error) {
	hive, name, id := r.IDs[0], r.IDs[1], r.IDs[2]
	if err := f.access.Check(ctx, hive, references.SecretKey(name, id)); err != nil {
		return nil, err
	}
	value, err := f.value(ctx, name, id)
	return wire.Raw(value), err
}

// collect deletes the old versions that have been unused for a day. It also seals the values that were
// stored in clear since the replica started, for example by an older one.
func (f *function) collect(ctx context.Context) error {
	_, err := f.sealAll(ctx)
	return errors.Join(err, f.age(ctx, func() (references.InUse, error) { return f.holders.ScanForCollection(ctx) }))
}

// age updates the old versions of all secrets. It calls scan only if there are any.
func (f *function) age(ctx context.Context, scan func() (references.InUse, error)) error {
	names, err := f.names(ctx)
	now := f.bucket.Now()
	var used references.InUse
	for _, name := range names {
		_, updateErr := f.records.UpdateAlone(ctx, name, store.Origin{}, func(secret *record, _ store.Position) (v store.Decision, _ error) {
			if len(secret.Versions) > 1 && used == nil && err == nil {
				used, err = scan()
			}
			if used == nil {
				return v, nil
			}
			expired, changed := secret.age(func(id string) bool { return used.Holder(references.SecretKey(name, id)) != "" }, now)
			deletions, readErr := f.deletions(ctx, name, expired)
			return store.Decision{Changed: changed, With: deletions}, readErr
		})
		if updateErr != nil && wire.AsError(updateErr).Code != wire.CorruptRecord {
			return errors.Join(err, updateErr)
		}
	}
	return err
}
