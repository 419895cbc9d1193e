package file

import (
	"bytes"
	"fmt"
	"testing"

	"muster/runtime"
	"muster/wire"
)

func TestCutRange(t *testing.T) {
	for header, want := range map[string]string{
		"0-0": "a", "1-2": "bc", "2-9223372036854775807": "cd", "4-5": "", "2-1": "", "-1-2": "", "1--2": "", "1": "", "": "", "a-b": "",
	} {
		if got, err := cutRange([]byte("abcd"), []string{header}); string(got) != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v", header, got, err)
		}
	}
}

func TestPut_InParts(t *testing.T) {
	inFixture(t, func(f fixture) {
		data := bytes.Repeat([]byte("0123456"), (2*wire.FileChunk+wire.FilePart)/7+100)
		digest := digestOf(data)
		send := func(name string, body []byte) error {
			_, err := f.putChunkOrPart(f.t.Context(), &runtime.Request[wire.Raw]{IDs: []string{digest, name}, Body: body})
			return err
		}
		part := func(chunk, part int) error {
			from := chunk*wire.FileChunk + part*wire.FilePart
			return send(fmt.Sprint(chunk, "-", part), data[from:min(from+wire.FilePart, len(data))])
		}
		f.expect(f.beginUpload(digest, len(data)), "")
		for _, name := range []string{"0-8", "0--1", "0-", "-0", "0-x", "1-0"} {
			f.expect(send(name, data[:wire.FilePart]), wire.InvalidRequest)
		}
		f.expect(send("0-0", data[:10]), wire.InvalidRequest)
		f.expect(part(0, 7), wire.Contended)
		for _, p := range []int{0, 1, 1, 2, 3, 4, 5, 6, 7, 7, 0} {
			f.expect(part(0, p), "")
		}
		f.expect(f.putChunk(digest, 1, data), "")
		f.expect(part(2, 0), "")
		f.expect(part(2, 1), "")

		file, err := f.read(f.t.Context(), digest)
		f.expect(err, "")
		extent, err := f.bucket.Extent(f.t.Context(), false)
		if f.expect(err, ""); !file.Complete || int(extent.Bytes) > len(data)+wire.FilePart/2 {
			t.Errorf("complete: %v; the bucket holds %d bytes for %d", file.Complete, extent.Bytes, len(data))
		}
	})
}
