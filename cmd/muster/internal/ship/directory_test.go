package ship

import (
	"bytes"
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"muster/internal/dirarchive"
)

// An upload that resumes reads from a later offset, and one that the server has lost from an earlier one.
func TestArchiveReader_ReadsAtAnyOffset(t *testing.T) {
	dir := t.TempDir()
	var whole bytes.Buffer
	if os.WriteFile(filepath.Join(dir, "f"), []byte(strings.Repeat(rand.Text(), 10_000)), 0o600) != nil || dirarchive.Write(t.Context(), &whole, dir) != nil {
		t.Fatal("cannot write the archive")
	}
	r, got := openArchive(t.Context(), dir), make([]byte, 1000)
	defer r.Close()
	for _, offset := range []int{100_000, 101_000, 0, whole.Len() - len(got)} {
		if _, err := r.ReadAt(got, int64(offset)); err != nil || !bytes.Equal(got, whole.Bytes()[offset:][:len(got)]) {
			t.Errorf("at %d: other bytes, or %v", offset, err)
		}
	}
	if _, err := r.ReadAt(got, int64(whole.Len())); err == nil {
		t.Error("a directory that has shrunk is no error")
	}
}
