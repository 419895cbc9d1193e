package file

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"muster/runtime"
	"muster/runtime/spec"
	"muster/wire"
)

// The fixture has space for six files of this size.
const releaseSize = 6 << 20

func release(n int) (data []byte, digest string) {
	data = bytes.Repeat([]byte{byte(n)}, releaseSize)
	return data, digestOf(data)
}

func (f fixture) uploadRelease(n int) (digest string) {
	f.t.Helper()
	data, digest := release(n)
	f.expect(f.beginUpload(digest, len(data)), "")
	for i := range len(data) / wire.FileChunk {
		f.expect(f.putChunk(digest, i, data), "")
	}
	return digest
}

func configWith(digest string) string {
	return `{"files":{"bin/web":{"sha256":"` + digest + `","size":1}}}`
}

func (f fixture) declare(hive, digest string) {
	f.write(spec.Wanted, hive, `{"agents":{"a":{"state":"up","config":`+configWith(digest)+`}}}`)
}

// expectRejected checks that a new file is rejected with the given advice, and that this deletes
// nothing.
func (f fixture) expectRejected(size int, advice string) {
	f.t.Helper()
	before := f.storedBytes()
	err := f.beginUpload(digestOf([]byte("new")), size)
	if f.expect(err, wire.TooLarge); !strings.Contains(err.Error(), advice) || f.storedBytes() < before-releaseSize/2 {
		f.t.Fatalf("want %q and %d bytes, got %d bytes and %v", advice, before, f.storedBytes(), err)
	}
}

func TestMakeRoom_EvictsOnlyWhatIsNoLongerNeeded(t *testing.T) {
	inFixture(t, func(f fixture) {
		replaced, running, awaited := f.uploadRelease(1), f.uploadRelease(2), f.uploadRelease(3)
		f.write(spec.Rollouts, "r", `{"state":"done","blocks":[1],"plan":{"agents":{"a":{"state":"up"}}},"replaced":["`+replaced+`"]}`)
		f.write(spec.Wanted, "h2", `{"agents":{"a":{"state":"up","config":`+configWith(running)+`}}}`)
		f.write(spec.Reported, "h2", `{"agents":{"a":{"state":"up","config_hash":"`+wire.Config(configWith(running)).Hash()+`"}}}`)
		f.write(spec.Wanted, "h2", `{"agents":{"a":{"state":"up"}}}`)
		data, unfinished := release(4)
		f.expect(f.beginUpload(unfinished, len(data)), "")
		for i := range 11 {
			f.expect(f.putChunk(unfinished, i, data), "")
		}
		var releases []string
		for n := range 5 {
			releases = append(releases, f.uploadRelease(10+n))
			f.declare("h1", releases[n])
			time.Sleep(time.Second)
		}
		f.expect(f.putChunk(unfinished, 11, data), "")
		for i, digest := range append([]string{replaced, running, awaited, unfinished}, releases[3:]...) {
			if !f.stored(digest) {
				f.t.Errorf("file %d was deleted", i)
			}
		}
		f.expectRejected(2*releaseSize, "no config uses yet")
		f.expectRejected(5*releaseSize, "raise --max-file-store to 152MB or more. To see")

		f.uploadRelease(13) // a config is about to use it again
		f.expectRejected(releaseSize, "no config uses yet")
		f.write(spec.Wanted, "h3", `{"agents":`)
		f.expect(f.beginUpload(digestOf(nil), releaseSize), wire.CorruptRecord)
		f.write(spec.Wanted, "h3", `{"agents":{}}`)
		f.rewind(uploadGrace, awaited)
		if f.uploadRelease(20); f.stored(awaited) {
			f.t.Error("a file that no config ever used was kept")
		}
	})
}

// rewind makes time pass for a file.
func (f fixture) rewind(d time.Duration, digest string) {
	_, err := f.update(f.t.Context(), digest, func(r *record) {
		for _, t := range []*time.Time{&r.UnusedSince, &r.KeptUntil} {
			if !t.IsZero() {
				*t = t.Add(-d)
			}
		}
	})
	f.expect(err, "")
}

func TestMakeRoom_KeepsRestoredFilesForADay(t *testing.T) {
	inFixture(t, func(f fixture) {
		var digests []string
		for n := range 6 {
			digests = append(digests, f.uploadRelease(n))
			f.declare("h1", digests[n])
		}
		f.expect(f.restartRetention(f.t.Context(), "a restore"), "")
		f.expectRejected(releaseSize, "muster file list")
		f.rewind(23*time.Hour, digests[0])
		f.expectRejected(releaseSize, "muster file list")
		f.rewind(time.Hour+time.Second, digests[0])
		f.uploadRelease(6)
	})
}

func TestMakeRoom_AdvisesTheOldestKeptVersion(t *testing.T) {
	inFixture(t, func(f fixture) {
		var digests, versions []string
		for n := range 6 {
			digests = append(digests, f.uploadRelease(n))
			versions = append(versions, fmt.Sprintf(`{"version":%d,"config":%s}`, n+1, configWith(digests[n])))
		}
		f.write(spec.Apps, "web", `{"candidate":`+versions[5]+`,"good":`+versions[4]+`,"previous":`+versions[3]+`,"earlier":[`+strings.Join(versions[:3], ",")+`]}`)
		f.declare("h1", digests[0])
		f.expectRejected(releaseSize, "give up the rollback of app web to version 2: muster file remove --force "+digests[1])
		f.expectRejected(3*releaseSize, "muster file list")

		page, err := f.list(f.t.Context(), &runtime.Request[wire.Page]{})
		f.expect(err, "")
		for _, s := range page.(wire.Files).Files {
			if s.Name != "bin/web" || s.SHA256 == digests[0] && s.UsedBy != "agent h1/a, app web v1" {
				f.t.Errorf("the list has %+v", s)
			}
		}
	})
}
