package serve

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"muster/cmd/muster/connection"
	"muster/internal/ctxtime"
	"muster/internal/server/builtin"
	"muster/internal/server/node"
	"muster/runtime"
)

// afterRestoreTimeout is how long a function's AfterRestore may keep failing.
const afterRestoreTimeout = time.Minute

// afterRestore lets each function prepare its restored records, without serving requests.
func afterRestore(ctx context.Context, n *node.Node) (err error) {
	bus, err := runtime.Connect(runtime.Options{Name: "muster restore", Dial: n.Dial, Replicas: len(n.All), MaxFileStore: n.MaxFileStore, Log: n.Log})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, connection.CloseBus(bus, time.Second)) }()
	id := rand.Text() // not the backup's ID, because the same backup may be restored again later
	for _, fn := range builtin.Serving(builtin.Process{Bus: bus, Log: n.Log, Key: n.Key()}, nil) {
		for deadline := time.Now().Add(afterRestoreTimeout); fn.AfterRestore != nil; {
			// The first attempts fail until the bus has found the buckets.
			err := fn.AfterRestore(ctx, id)
			if err == nil {
				break
			} else if time.Now().After(deadline) || !ctxtime.Sleep(ctx, 100*time.Millisecond) {
				return fmt.Errorf("prepare the restored records of %s: %w", fn.Name, err)
			}
		}
	}
	return nil
}

// restoreNotice tells the operator what --restore has done, and what is left to do.
func restoreNotice(n *node.Node) string {
	taken := n.Restore.Time.Format(time.RFC3339)
	if !n.HasRestored() {
		return fmt.Sprintf("The cluster was already restored from the backup of %s, so --restore is ignored. To restore it again, empty every node's store.\n", taken)
	}
	usersLine := "Users revoked since then are valid again, and users added since then must enrol again. Unused tokens for enrolling are void. See: muster user list"
	if n.Restore.Pin == "" || n.DropUsers {
		usersLine = "No users were restored. Enrol each hive, sled and person with: muster user add"
	}
	text := fmt.Sprintf(`Restored the backup of %s.
- %s
- Running rollouts are paused, and rollbacks are cancelled. See: muster rollout list
- Apps are paused. Set the secrets that have changed since, and apply your newest files. See: muster app list
- Hosted functions serve the versions, and have the grants, of that time. See: muster function list
- A function's waiting sends and fetches become dead letters once it runs and is not paused. See: muster dead list
- Hives keep each agent as it is if its restored entry differs. See: muster status
- A rack that has changed since then must be adopted from its sleds. See: muster status
- Listeners must create their consumers of the events again.
`, taken, usersLine)
	if pending := n.Restore.PendingTriggers(); pending > 0 {
		text += fmt.Sprintf("- %d pending triggers were not run, because they may have run since. See: muster dead list\n", pending)
	}
	if lost := n.Restore.LostSecrets(); lost != nil {
		text += "- These secrets are sealed with a secret that was not given. Set each again with muster secret set: " + strings.Join(lost, ", ") + "\n" +
			"  Do that before you resume or apply an app, and then run muster app restart for those that use them.\n"
	}
	if n.DropUsers && n.Restore.SameSecret {
		text += "- The cluster still has the backup's secret. If that has leaked, restore again with a new one from muster server keygen, and pass the old one with --old-secret-file.\n"
	}
	if warning := n.Restore.Warning(n.DropUsers); warning != "" {
		text += "WARNING: " + warning + "\n"
	}
	return text
}
