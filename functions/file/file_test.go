package file

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"muster/functions/internal/references"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }

// fixture is the function on a server with 100 MiB of storage. The tests call its handlers directly.
type fixture struct {
	*function
	t   *testing.T
	bus *runtime.Bus
}

func inFixture(t *testing.T, test func(fixture)) {
	natstest.FakeTime(t, func(t *testing.T) {
		s, log := natstest.Start(t, natstest.With(func(o *server.Options) { o.JetStreamMaxStore = 100 << 20 })), slog.New(slog.DiscardHandler)
		bus, err := runtime.Connect(runtime.Options{Dial: runtime.URL(s.URL()), Log: log})
		if err != nil {
			t.Fatal(err)
		}
		defer bus.Close(t.Context())
		f := newFunction(Deps{Bus: bus, Log: log})
		time.Sleep(2 * time.Second) // the bus creates the buckets
		test(fixture{f, t, bus})
	})
}

func digestOf(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }

func (f fixture) beginUpload(digest string, size int) error {
	_, err := f.begin(f.t.Context(), &runtime.Request[wire.FileBegin]{IDs: []string{digest}, Body: wire.FileBegin{Size: int64(size)}})
	return err
}

func (f fixture) putChunk(digest string, index int, data []byte) error {
	chunk := data[index*wire.FileChunk : min((index+1)*wire.FileChunk, len(data))]
	_, err := f.put(f.t.Context(), &runtime.Request[wire.Raw]{IDs: []string{digest, fmt.Sprint(index)}, Body: chunk})
	return err
}

func (f fixture) upload(text string) (digest string) {
	f.t.Helper()
	digest = digestOf([]byte(text))
	f.expect(f.beginUpload(digest, len(text)), "")
	f.expect(f.putChunk(digest, 0, []byte(text)), "")
	return digest
}

// expect checks the code of err, which is "" for no error.
func (f fixture) expect(err error, code wire.Code) {
	f.t.Helper()
	if (err == nil) != (code == "") || err != nil && wire.AsError(err).Code != code {
		f.t.Fatalf("got %v, want %q", err, code)
	}
}

func (f fixture) stored(digest string) bool {
	file, err := f.read(f.t.Context(), digest)
	return err == nil && file.Complete
}

func (f fixture) storedBytes() uint64 {
	f.t.Helper()
	extent, err := f.bucket.Extent(f.t.Context(), false)
	f.expect(err, "")
	return extent.Bytes
}

func (f fixture) write(bucket spec.BucketSpec, key, value string) {
	f.t.Helper()
	f.expect(f.bus.Put(f.t.Context(), bucket.Name, key, []byte(value), 0), "")
}

func TestUpload(t *testing.T) {
	inFixture(t, func(f fixture) {
		data, other := bytes.Repeat([]byte("a"), 2*wire.FileChunk+1), bytes.Repeat([]byte("b"), 2*wire.FileChunk+1)
		digest := digestOf(data)
		f.expect(f.putChunk(digest, 0, data), wire.FileNotFound)
		f.expect(f.beginUpload(digest, wire.FileMax+1), wire.TooLarge)
		f.expect(f.beginUpload(digest, 41<<20), wire.TooLarge) // 40 % of the storage
		f.expect(f.beginUpload("abc", 1), wire.InvalidRequest)
		f.expect(f.beginUpload(digest, 0), wire.DigestMismatch)

		// A replica died after it had stored another client's chunk.
		f.expect(f.beginUpload(digest, len(data)), "")
		file, _ := f.read(f.t.Context(), digest)
		_, err := f.bucket.Write(f.t.Context(), []store.Entry{{Key: chunkKey(file.Upload, "0"), Value: other[:wire.FileChunk]}})
		f.expect(err, "")
		f.expect(f.putChunk(digest, 1, data), wire.InvalidRequest)
		f.expect(f.putChunk(digest, 0, data[:7]), wire.InvalidRequest)
		f.expect(f.putChunk(digest, 0, data), "")
		f.expect(f.putChunk(digest, 1, data), "")
		f.expect(f.putChunk(digest, 2, data), wire.DigestMismatch)
		if f.stored(digest) || f.storedBytes() > 1000 {
			f.t.Fatalf("%d bytes are left of a file with the wrong digest", f.storedBytes())
		}

		for _, index := range []int{0, 0, 1, 0, 2, 2} { // with retries, and a resumption before each chunk
			f.expect(f.beginUpload(digest, len(data)), "")
			f.expect(f.putChunk(digest, index, data), "")
		}
		f.expect(f.beginUpload(digestOf(nil), 0), "")
		if !f.stored(digest) || !f.stored(digestOf(nil)) {
			f.t.Error("an upload is incomplete")
		}
	})
}

// age makes a day pass for the files that are marked as unused.
func (f fixture) age(digests ...string) {
	f.t.Helper()
	for _, digest := range digests {
		_, err := f.update(f.t.Context(), digest, func(r *record) {
			if !r.UnusedSince.IsZero() {
				r.UnusedSince = r.UnusedSince.Add(-references.Retention)
			}
		})
		f.expect(err, "")
	}
}

func TestCollect(t *testing.T) {
	inFixture(t, func(f fixture) {
		config := func(digest string) string { return `{"files":{"f":{"sha256":"` + digest + `","size":1}}}` }
		kept := []string{f.upload("declared"), f.upload("previous"), f.upload("planned"), f.upload("replaced"), f.upload("uploaded again")}
		unused := []string{f.upload("never used"), f.upload("destroyed"), f.upload("rolled back")}
		f.write(spec.Wanted, "h1", `{"agents":{"a":{"state":"offline","config":`+config(kept[0])+`},"b":{"state":"destroyed","config":`+config(unused[1])+`}}}`)
		f.write(spec.Apps, "web", `{"good":{"version":2},"previous":{"config":`+config(kept[1])+`}}`)
		const plan = `"blocks":[1],"plan":{"agents":{"a":{"state":"up"}}}`
		f.write(spec.Rollouts, "halted", `{"state":"halted","blocks":[1],"plan":{"agents":{"a":{"config":`+config(kept[2])+`}}}}`)
		f.write(spec.Rollouts, "cancelled", `{"state":"returned","actual":{"state":"cancelled"},`+plan+`,"replaced":["`+kept[3]+`"]}`)
		f.write(spec.Rollouts, "returned", `{"state":"returned",`+plan+`,"replaced":["`+unused[2]+`"]}`)
		expectStored := func(want bool, digests ...string) {
			f.t.Helper()
			for i, digest := range digests {
				if f.stored(digest) != want {
					f.t.Errorf("file %d: stored is not %t", i, want)
				}
			}
		}
		for range 2 {
			f.expect(f.collect(f.t.Context()), "")
		}
		expectStored(true, unused...)

		f.age(unused...)
		f.expect(f.restartRetention(f.t.Context(), "a restore"), "")
		f.expect(f.collect(f.t.Context()), "")
		expectStored(true, unused...)

		f.age(append(kept, unused...)...)
		f.upload("uploaded again")
		f.write(spec.Wanted, "h2", `{"agents":`)
		f.expect(f.collect(f.t.Context()), wire.CorruptRecord)
		expectStored(true, unused...)

		f.write(spec.Wanted, "h2", `{"agents":{}}`)
		f.expect(f.collect(f.t.Context()), "")
		expectStored(true, kept...)
		expectStored(false, unused...)
	})
}
