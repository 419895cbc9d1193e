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

// bareValue matches a prefix of a TOML line if that prefix ends inside an unquoted value.
var bareValue = regexp.MustCompile(`=[\s\[]*[\w.:/-]+$`)

// isBlank reports whether line is empty or only a comment.
func isBlank(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
}

// parse decodes a rack file. It rewrites syntax errors to give the position and, for common
// mistakes, a plainer cause than the TOML library does.
func parse(text []byte) (file table, err error) {
	if text, err = payload.UTF8(text); err != nil {
		return nil, err
	}
	err = toml.Unmarshal(text, &file)
	e, ok := errors.AsType[*toml.DecodeError](err)
	if !ok {
		return file, err
	}
	lineNumber, offset := e.Position()
	lines := strings.Split(string(text), "\n")
	line := lines[min(max(lineNumber, 1), len(lines))-1]
	offset = min(max(offset-1, 0), len(line))
	message, cause := strings.TrimPrefix(e.Error(), "toml: "), textfile.Suspect(line[offset:])
	switch {
	case cause != "": // an invisible or look-alike character, such as a curly quote
	// The parser found the start of a line where it expected a comma, so the mistake is at the end
	// of the previous non-blank line.
	case strings.HasPrefix(message, "expected ','") && isBlank(line[:offset]):
		for lineNumber--; lineNumber > 1 && isBlank(lines[lineNumber-1]); {
			lineNumber--
		}
		return nil, fmt.Errorf("line %d: a comma or a closing bracket is missing", lineNumber)
	case strings.Contains(message, "strings cannot have new lines"):
		cause = "a quote is not closed"
	case bareValue.MatchString(line[:min(offset+1, len(line))]):
		cause = "not a number, true or false; text and addresses need quotes"
	default:
		cause = message
	}
	return nil, fmt.Errorf("line %d, column %d: %s", lineNumber, utf8.RuneCountInString(line[:offset])+1, cause)
}
