package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// maxSize is far above the size of a CA bundle. It stops Read at a wrong file, such as a device.
const maxSize = 16 << 20

// Read returns the text of a small file, converted by [Decode]. Its errors pass through [HidePath].
func Read(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, HidePath(err)
	}
	defer f.Close() //nolint:errcheck // the file is only read
	text, err := io.ReadAll(io.LimitReader(f, maxSize+1))
	if err != nil {
		return nil, err
	} else if len(text) > maxSize {
		return nil, fmt.Errorf("%s is larger than %d MiB", path, maxSize>>20)
	}
	if text, err = Decode(text); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return text, nil
}

// HidePath removes the path from a file's error, because a secret may have been given in place of the
// file that holds it. It keeps a path that is plainly real: one in an existing directory other than
// "." and "/".
func HidePath(err error) error {
	e, ok := errors.AsType[*fs.PathError](err)
	if !ok {
		return err
	}
	dir := filepath.Dir(e.Path)
	if _, statErr := os.Stat(dir); statErr == nil && len(dir) > 1 {
		return fmt.Errorf("%s: %w", e.Path, e.Err)
	}
	return e.Err
}

// decoration matches comment lines, and the start of an assignment in an environment file.
var decoration = regexp.MustCompile(`(?m)^\s*(#.*|(export +)?\w+=)`)

// Word returns the one word that text holds, such as a token. It drops what copying tends to add:
// white space and invisible characters anywhere, quotes around the word, comment lines and NAME=.
func Word(text string) string {
	text = strings.Map(func(r rune) rune {
		if Invisible(r) {
			return ' '
		}
		return r
	}, strings.ReplaceAll(text, "\r", "\n"))
	words := strings.Fields(decoration.ReplaceAllString(text, ""))
	return strings.Trim(strings.Join(words, ""), "\"'`“”„‘’")
}

// TrimLines removes the white space around each line, and ends each with a line feed. The parsers of
// NATS keys and of PEM refuse lines that a copy from a page has indented or padded.
func TrimLines(text []byte) (trimmed []byte) {
	for line := range bytes.FieldsFuncSeq(text, func(r rune) bool { return r == '\r' || r == '\n' }) {
		trimmed = append(append(trimmed, bytes.TrimSpace(line)...), '\n')
	}
	return trimmed
}
