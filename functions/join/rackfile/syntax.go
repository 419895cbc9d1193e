package rackfile

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"

	"muster/internal/textfile"
	"muster/runtime/payload"
)

// bareValue matches a line up to a character of an unquoted value.
var bareValue = regexp.MustCompile(`=[\s\[]*[\w.:/-]+$`)

func isBlank(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
}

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
	message, cause := strings.TrimPrefix(e.Error(), "toml: "), textfile.Suspect(line[offset:])
	switch {
	case cause != "":
	case strings.HasPrefix(message, "expected ','") && isBlank(line[:offset]): // the mistake ends an earlier line
		for number--; number > 1 && isBlank(lines[number-1]); {
			number--
		}
		return nil, fmt.Errorf("line %d: a comma or a closing bracket is missing", number)
	case strings.Contains(message, "strings cannot have new lines"):
		cause = "a quote is not closed"
	case bareValue.MatchString(line[:min(offset+1, len(line))]):
		cause = "not a number, true or false; text and addresses need quotes"
	default:
		cause = message
	}
	return nil, fmt.Errorf("line %d, column %d: %s", number, utf8.RuneCountInString(line[:offset])+1, cause)
}
