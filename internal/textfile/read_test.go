package textfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRead(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	for _, saved := range []string{"abcd", "\ufeffabcd", "\xff\xfea\x00b\x00c\x00d\x00", "\x00a\x00b\x00c\x00d"} {
		if err := os.WriteFile(file, []byte(saved), 0o600); err != nil {
			t.Fatal(err)
		}
		if text, err := Read(file); err != nil || string(text) != "abcd" {
			t.Errorf("%q: %q, %v", saved, text, err)
		}
	}
	if err := os.Truncate(file, maxSize+1); err != nil {
		t.Fatal(err)
	}
	if _, err := Read(file); err == nil || !strings.Contains(err.Error(), "larger") {
		t.Errorf("a large file: %v", err)
	}
}

func TestRead_NamesOnlyAPlausiblePath(t *testing.T) {
	for path, named := range map[string]bool{filepath.Join(t.TempDir(), "hush"): true, "hush": false, "/hush": false, "hush/hush": false} {
		if _, err := Read(path); !errors.Is(err, fs.ErrNotExist) || strings.Contains(err.Error(), "hush") != named {
			t.Errorf("%s: %v", path, err)
		}
	}
}
