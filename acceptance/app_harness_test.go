package acceptance

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/client"
	"muster/runtime/natstest"
	"muster/wire"
)

func digestOf(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// uploadFile stores data, and returns its entry for the "files" of a config.
func uploadFile(t testing.TB, nc *nats.Conn, data []byte) string {
	t.Helper()
	files, digest := client.File(nc), digestOf(data)
	retry(t, "upload a file", func(ctx context.Context) (*wire.FileStatus, error) {
		s, err := files.Begin(ctx, digest, wire.FileBegin{Size: int64(len(data))})
		for err == nil && !s.Complete {
			s, err = files.Put(ctx, digest, strconv.FormatInt(s.Received/wire.FileChunk, 10), data[s.Received:min(s.Received+wire.FileChunk, s.Size)])
		}
		return s, err
	})
	return fmt.Sprintf(`{"sha256":%q,"size":%d}`, digest, len(data))
}

// setSecret returns the secret's new version.
func setSecret(t testing.TB, nc *nats.Conn, name, value string) string {
	t.Helper()
	return retry(t, "set secret "+name, func(ctx context.Context) (*wire.SecretChanged, error) {
		return client.Secret(nc).Set(ctx, name, wire.Raw(value))
	}).Version
}

// webApp returns an app for the hives with the label role=web, whose rollouts take little time.
func webApp(config string) wire.AppApply {
	return wire.AppApply{
		Select: map[string]string{"role": "web"}, Config: wire.Config(config),
		Rollout: wire.AppRollout{Steps: []string{"1", "100%"}, HealthyFor: "100ms", Deadline: "2m", OnFailure: wire.OnFailureRollback},
	}
}

func applyApp(t testing.TB, nc *nats.Conn, name string, def wire.AppApply) *wire.AppChanged {
	t.Helper()
	return retry(t, "apply app "+name, func(ctx context.Context) (*wire.AppChanged, error) { return client.App(nc).Apply(ctx, name, def) })
}

func setLabel(t testing.TB, nc *nats.Conn, hive, key, value string) {
	t.Helper()
	retry(t, "label "+hive, func(ctx context.Context) (*wire.Labelled, error) {
		return client.Declare(nc).Label(ctx, hive, wire.Label{Labels: map[string]string{key: value}})
	})
}

// waitApp waits until an app's status satisfies want, and returns it.
func waitApp(t testing.TB, nc *nats.Conn, name string, want func(*wire.AppStatus) bool) *wire.AppStatus {
	t.Helper()
	return retry(t, "status of app "+name, func(ctx context.Context) (*wire.AppStatus, error) {
		s, err := client.App(nc).Status(ctx, name)
		if err == nil && !want(s) {
			err = fmt.Errorf("unexpected status %+v", s)
		}
		return s, err
	})
}

// appIs returns a condition for waitApp.
func appIs(state string, version, healthy int) func(*wire.AppStatus) bool {
	return func(s *wire.AppStatus) bool { return s.State == state && s.Version == version && s.Healthy == healthy }
}

func waitAppGone(t testing.TB, nc *nats.Conn, name string) {
	t.Helper()
	natstest.Eventually(t, clusterLimit, "app "+name+" is gone", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, err := client.App(nc).Status(ctx, name)
		return hasErrorCode(err, wire.AppNotFound)
	})
}

func hasErrorCode(err error, code wire.Code) bool {
	e, ok := errors.AsType[*wire.Error](err)
	return ok && e.Code == code
}

// useApp exercises the permissions of the app function. The hive h1 runs no commands, so the rollout
// never ends by itself.
func useApp(t *testing.T, operator, reader *nats.Conn) {
	t.Helper()
	setSecret(t, operator, "db", "hunter22")
	setLabel(t, operator, "h1", "role", "web")
	def := webApp(`{"command":["true"],"env":{"DB":{"secret":"db"}},"files":{"f":` + uploadFile(t, operator, []byte("app")) + `}}`)
	if _, err := client.App(reader).Plan(t.Context(), "shop", def); err != nil {
		t.Error(err)
	}
	isRollingOut := func(s *wire.AppStatus) bool { return s.Rollout == fmt.Sprint("app-shop-v", s.Version) }
	applyApp(t, operator, "shop", def)
	waitApp(t, reader, "shop", func(s *wire.AppStatus) bool { return strings.Contains(s.Message, "start this hive with --run") })
	applyApp(t, operator, "shop", webApp(`{"command":["true"]}`))
	waitApp(t, reader, "shop", isRollingOut)
	mustRequest(t, operator, "muster.app.restart.shop", "", "Muster-Request-Id", "once").mustDecode(t, &wire.AppChanged{}) // cancels that rollout
	waitApp(t, reader, "shop", isRollingOut)
	mustRequest(t, operator, "muster.app.rollback.shop", "").mustDecode(t, &wire.AppChanged{})
	waitApp(t, reader, "shop", appIs(wire.AppFailed, 3, 0))
	mustRequest(t, operator, "muster.declare.set.h1.shop", stateBody("destroyed")).mustSucceed(t)
	natstest.Eventually(t, startLimit, "prune keeps the app's agent", func() bool {
		return strings.Contains(string(mustRequest(t, operator, "muster.declare.prune.h1", "").raw), `"reason":"app"`)
	})
	mustRequest(t, reader, "muster.app.list", "").mustDecode(t, &wire.Apps{})
	mustRequest(t, operator, "muster.app.remove.shop", "").mustDecode(t, &wire.AppChanged{})
}

func useFile(t *testing.T, operator, reader *nats.Conn) {
	t.Helper()
	uploadFile(t, operator, []byte("unused"))
	mustRequest(t, reader, "muster.file.list", "").mustDecode(t, &wire.Files{})
	mustRequest(t, operator, "muster.file.remove."+digestOf([]byte("unused")), "").mustDecode(t, &wire.FileRemoved{})
}

func useSecret(t *testing.T, operator, reader *nats.Conn) {
	t.Helper()
	mustRequest(t, operator, "muster.secret.set.unused", "value", "Muster-Request-Id", "once").mustDecode(t, &wire.SecretChanged{})
	mustRequest(t, reader, "muster.secret.list", "").mustDecode(t, &wire.Secrets{})
	mustRequest(t, operator, "muster.secret.remove.unused", "").mustDecode(t, &wire.SecretChanged{})
}

// useAssetsAsHive exercises the permissions that files, secrets and logs need on both sides of a hive.
func useAssetsAsHive(t *testing.T, operator, hive *nats.Conn) {
	t.Helper()
	version := setSecret(t, operator, "db", "hunter22")
	config := `{"env":{"DB":{"secret":"db"}},"files":{"f":` + uploadFile(t, operator, []byte("contents")) + `}}`
	mustRequest(t, operator, "muster.declare.set.h1.assets", `{"state":"offline","config":`+config+`}`).mustSucceed(t)
	mustRequest(t, operator, "muster.rollout.start.assets", `{"hives":["h1"],"dry_run":true,"agents":{"assets":{"config":`+config+`}}}`).mustDecode(t, &wire.RolloutStarted{})
	for subject, want := range map[string]string{"muster.secret.fetch.h1.db." + version: "hunter22", "muster.file.fetch.h1." + digestOf([]byte("contents")) + ".0": "contents"} {
		if m, err := hive.Request(subject, nil, startLimit); err != nil || string(m.Data) != want {
			t.Errorf("%s: %v, %v", subject, m, err)
		}
	}
	natstest.Eventually(t, startLimit, "the hive answers a request for logs", func() bool {
		return mustRequest(t, operator, "muster.declare.logs.h1.assets", "").failure.Code == wire.InvalidRequest // it runs without --run
	})
}
