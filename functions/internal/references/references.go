// Package references tracks which files and secrets the stored configs of agents refer to. [Pin]
// fixes the versions of secrets in a new config, [Authorizer] authorizes a hive's request, and
// [Holders.Scan] finds what is still in use.
package references

import (
	"context"
	"fmt"
	"slices"

	"github.com/go-json-experiment/json"

	"muster/internal/agentconfig"
	"muster/runtime/store"
	"muster/wire"
)

// SecretKey identifies a version of a secret among the results of [Keys]. A file's key is its digest.
func SecretKey(name, version string) string { return name + "." + version }

// Keys returns the key of each stored file and each version of a secret that config refers to.
func Keys(config wire.Config) (keys []string) {
	for _, r := range agentconfig.References(config) {
		if r.SHA256 != "" {
			keys = append(keys, r.SHA256)
		}
		if r.Secret.Name != "" {
			keys = append(keys, SecretKey(r.Secret.Name, r.Secret.Version))
		}
	}
	return keys
}

// Pin adds the newest version to each of config's references to a secret that has none. It leaves the
// references to secrets that do not exist as they are, because a hook may give them another meaning.
// If secrets is nil, or the NATS user predates that bucket, no secret exists.
func Pin(ctx context.Context, secrets store.Log, config wire.Config) (wire.Config, error) {
	if secrets == nil {
		return config, nil
	}
	versions := map[string]string{}
	for _, name := range agentconfig.Unpinned(config) {
		stored, err := store.Read(ctx, secrets, name)
		if err != nil && !IsDenied(err) {
			return "", err
		} else if stored.Absent() {
			continue
		}
		var secret struct {
			Newest string `json:"newest"`
		}
		if err := json.Unmarshal(stored.Value, &secret); err != nil || secret.Newest == "" {
			return "", store.Corrupt(wire.BucketSecrets, stored, err)
		}
		versions[name] = secret.Newest
	}
	return agentconfig.Pin(config, versions), nil
}

// IsDenied reports whether err means that the NATS user may not use a bucket.
func IsDenied(err error) bool {
	return err != nil && wire.AsError(err).Details["reason"] == wire.PermissionDenied
}

// checkDeclared fails unless an agent that is declared on the hive, and is not destroyed, refers to the
// file or secret with the given key.
func checkDeclared(ctx context.Context, declarations store.Log, hive, key string) error {
	stored, err := store.Read(ctx, declarations, hive)
	if err != nil {
		return err
	}
	agents, err := agentsOf(stored)
	for _, a := range agents {
		switch {
		case a.State == wire.Destroyed || !slices.Contains(Keys(a.Config()), key):
		case a.State == "":
			err = fmt.Errorf("agent %.64q is unreadable", a.Name)
		default:
			return nil
		}
	}
	if err != nil {
		return store.Corrupt(wire.BucketWanted, stored, err)
	}
	return wire.Errorf(wire.NotDeclared, "the declaration of hive %s does not name it", hive)
}
