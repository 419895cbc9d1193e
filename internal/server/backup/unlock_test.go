package backup

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/seal"
	"muster/internal/server/pki"
	"muster/internal/server/users"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestUnlock(t *testing.T) {
	own, other := pki.NewSecret(), pki.NewSecret()
	pin, ownID, digest := must(own.CA()).Pin(), seal.NewKey(own).ID(), []byte("digest")
	mac := own.SignBackup(digest)
	for name, c := range map[string]struct {
		pin       pki.Pin
		mac       []byte
		isSealed  bool
		secret    pki.Secret
		old       *pki.Secret
		dropUsers bool

		err, warning string
		users, lost  int
	}{
		"signed":                        {pin: pin, mac: mac, isSealed: true, secret: own, users: 1},
		"edited":                        {pin: pin, mac: []byte("x"), secret: own, err: "was changed"},
		"edited, with the old secret":   {pin: pin, mac: []byte("x"), secret: other, old: &own, dropUsers: true, err: "was changed"},
		"without its MAC":               {pin: pin, secret: own, warning: "admin:eve", users: 1},
		"without its pin":               {mac: mac, secret: own, err: "another secret"},
		"without its pin and MAC":       {secret: own, warning: "has no admins"},
		"another secret":                {pin: pin, mac: mac, secret: other, err: "another secret"},
		"the old secret with its users": {pin: pin, mac: mac, secret: other, old: &own, err: "--drop-users"},
		"a wrong old secret":            {pin: pin, mac: mac, secret: own, old: &other, dropUsers: true, err: "--old-secret-file is not"},
		"a replaced secret":             {pin: pin, mac: mac, isSealed: true, secret: other, old: &own, dropUsers: true},
		"a lost secret":                 {pin: pin, mac: mac, isSealed: true, secret: other, dropUsers: true, warning: "cannot be checked", lost: 1},
		"own NATS, same key":            {isSealed: true, secret: own, warning: "not authenticated"},
		"own NATS, another key":         {isSealed: true, secret: other, err: "another secret"},
		"own NATS, old key":             {isSealed: true, secret: other, old: &own, warning: "not authenticated"},
	} {
		f := &File{Header: Header{Pin: c.pin}, Users: []users.User{{Role: "admin:eve", Token: "t"}}, digest: digest, mac: c.mac}
		if c.isSealed {
			f.sealedWith, f.newestKey = ownID, map[string]string{"db": ownID}
		}
		if err := f.Unlock(c.secret, c.old, c.dropUsers); err != nil || c.err != "" {
			if err == nil || c.err == "" || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%s: error %v, want %q", name, err, c.err)
			}
			continue
		}
		if warning := f.Warning(c.dropUsers); !strings.Contains(warning, c.warning) || (warning == "") != (c.warning == "") {
			t.Errorf("%s: warning %q, want %q", name, warning, c.warning)
		}
		if !c.dropUsers && len(f.RestoredUsers()) != c.users || len(f.LostSecrets()) != c.lost {
			t.Errorf("%s: users %v, lost secrets %v", name, f.RestoredUsers(), f.LostSecrets())
		}
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// An older release would restore the first format, and find no values in it.
func TestWrite_NeverPutsSealedValuesInTheFirstFormat(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		nc, js := startWithBucket(t)
		must(js.CreateStream(t.Context(), jetstream.StreamConfig{Name: wire.BucketStream(wire.BucketSecrets), Subjects: []string{secretsPrefix + ">"}}))
		beginSealing := writerFunc(func(p []byte) (int, error) {
			_, err := js.Publish(t.Context(), secretsPrefix+seal.Marker, []byte("id"))
			return len(p), err
		})
		for _, first := range []int{formatClear, formatSealed} { // sealing begins during the first backup
			var file bytes.Buffer
			must(Write(t.Context(), io.MultiWriter(beginSealing, &file), nc, Cluster{}))
			r, header, _ := newReader(bytes.NewReader(file.Bytes()))
			if r.stop(); header.Version != first {
				t.Errorf("the backup begins with format %d, want %d", header.Version, first)
			}
			if f := must(Open(bytes.NewReader(file.Bytes()))); f.Version != formatSealed || f.sealedWith != "id" {
				t.Errorf("a backup that begins with format %d ends with format %d and key %q", first, f.Version, f.sealedWith)
			}
			restored(t, file.Bytes())
		}
	})
}
