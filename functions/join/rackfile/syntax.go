package rackfile

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"

	"muster/internal/textfile"
	"muster/runtime/payload"
)

// parse reads TOML. A syntax error has its line, its column and its cause.
func parse(text []byte) (file table, err error) {
	if text, err = payload.UTF8(text); err != nil {
		return nil, err
	}
	err = toml.Unmarshal(text, &file)
	e, ok := errors.AsType[*toml.DecodeError](err)
	if !ok {
		return file, err
	}
	number, offset := e.Position()
	lines := strings.Split(string(text), "\n")
	line := lines[min(max(number, 1), len(lines))-1]
	offset = min(max(offset-1, 0), len(line))
	cause := cmp.Or(textfile.Suspect(line[offset:]), strings.TrimPrefix(e.Error(), "toml: "))
	return nil, fmt.Errorf("line %d, column %d: %s", number, utf8.RuneCountInString(line[:offset])+1, cause)
}
