package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"unicode/utf16"
	"unicode/utf8"
)

const byteOrderMark = "\uFEFF"

// encodings lists the encodings other than UTF-8 that can be detected, by their byte order mark or
// by the zero bytes around the ASCII characters that start a text. UTF-32 comes first, because
// its little-endian mark starts with that of UTF-16.
var encodings = []struct {
	name     string
	bom      string
	matches  func(b []byte) bool // detects the encoding without a byte order mark; len(b) >= 4
	highByte int                 // index of the high byte in a UTF-16 code unit; -1 if unsupported
}{
	{"UTF-32", "\xFF\xFE\x00\x00", func(b []byte) bool { return b[0] != 0 && b[1]|b[2]|b[3] == 0 }, -1},
	{"UTF-32", "\x00\x00\xFE\xFF", func(b []byte) bool { return b[0]|b[1]|b[2] == 0 && b[3] != 0 }, -1},
	{"UTF-16", "\xFF\xFE", func(b []byte) bool { return b[0] != 0 && b[1] == 0 && b[2] != 0 && b[3] == 0 }, 1},
	{"UTF-16", "\xFE\xFF", func(b []byte) bool { return b[0] == 0 && b[1] != 0 && b[2] == 0 && b[3] != 0 }, 0},
}

// detectEncoding returns the name and highByte of text's entry in encodings, and the size of its
// byte order mark. name is "" if the text appears to be UTF-8.
func detectEncoding(text []byte) (name string, highByte, bomSize int) {
	for _, e := range encodings {
		if bytes.HasPrefix(text, []byte(e.bom)) {
			return e.name, e.highByte, len(e.bom)
		}
	}
	for _, e := range encodings {
		if len(text) >= 4 && e.matches(text) {
			return e.name, e.highByte, 0
		}
	}
	return "", 0, 0
}

// Encoding returns "UTF-16" or "UTF-32", or "" if text appears to be UTF-8.
func Encoding(text []byte) string {
	name, _, _ := detectEncoding(text)
	return name
}

// ErrSurrogate is the error for malformed UTF-16. [Decode] returns it with the text that precedes it.
var ErrSurrogate = errors.New("an unpaired UTF-16 surrogate")

// Decode returns the contents of a text file as UTF-8 without a byte order mark, converting from
// UTF-16 if necessary. It fails for UTF-32 and for malformed UTF-16.
func Decode(text []byte) ([]byte, error) {
	name, highByte, bomSize := detectEncoding(text)
	switch {
	case name == "":
		return bytes.TrimPrefix(text, []byte(byteOrderMark)), nil
	case highByte < 0:
		return nil, fmt.Errorf("the text is in %s; save it as UTF-8", name)
	case len(text)%2 != 0:
		return nil, fmt.Errorf("the text is in %s and ends in the middle of a character", name)
	}
	text = text[bomSize:]
	unit := func(i int) rune { return rune(text[i+highByte])<<8 | rune(text[i+1-highByte]) }
	out := make([]byte, 0, len(text))
	for i := 0; i < len(text); i += 2 {
		r := unit(i)
		if utf16.IsSurrogate(r) {
			if i += 2; i < len(text) {
				r = utf16.DecodeRune(r, unit(i))
			}
			if i >= len(text) || r == utf8.RuneError {
				return out, ErrSurrogate
			}
		}
		out = utf8.AppendRune(out, r)
	}
	return out, nil
}
