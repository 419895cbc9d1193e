package document

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"muster/internal/textfile"
)

// This file turns the YAML parser's syntax errors, which are cryptic and often give the wrong line,
// into messages with the right line and the likely cause. The messages never quote the file's text,
// which may contain secrets.

// parseFailure is an error of the YAML parser in comparable form. The zero value means success.
type parseFailure struct {
	message string
	// start is the line number in the parser's error, usually where the enclosing block or string
	// begins. It counts the newline that parseLines prepends, and may be off by one.
	start int
}

// unclosedQuote is the parser's message for a quoted string that is never closed.
const unclosedQuote = "found unexpected end of stream"

// parserError splits the parser's error text into line number and message. The library has no error
// codes, and its error types vary by version.
var parserError = regexp.MustCompile(`(?s)^(?:yaml: )?(?:line (\d+): )?(.*)`)

// parseLines parses all documents in lines and returns the first failure.
func parseLines(lines []string) parseFailure {
	// Prepend a newline, because the parser counts lines from 0 and omits line 0 from its errors.
	for p := newParser("\n" + strings.Join(lines, "")); ; {
		_, err := p.next()
		if errors.Is(err, io.EOF) {
			return parseFailure{}
		} else if err != nil {
			parts := parserError.FindStringSubmatch(err.Error())
			line, _ := strconv.Atoi(parts[1]) // 0 if there is none
			return parseFailure{parts[2], line}
		}
	}
}

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// explainSyntaxError replaces err, the parser's error for text, with an error that has the right
// line and the likely cause. The parser reports only where the enclosing block begins, so this
// function finds the line by searching for the shortest prefix of text that fails in the same way.
// It returns err itself if parsing text again does not fail.
func explainSyntaxError(text []byte, err error) error {
	lines := slices.Collect(strings.Lines(lineEnds.Replace(string(text))))
	f := parseLines(lines)
	if f == (parseFailure{}) || len(lines) == 0 {
		return err
	}
	lines = withoutEarlierDocuments(lines, f)
	// errLine and prevLine are indexes into lines; messages count from 1.
	errLine := sort.Search(len(lines)-1, func(i int) bool { return parseLines(lines[:i+1]) == f })
	if before := parseLines(lines[:errLine]); before.message == unclosedQuote && !strings.Contains(f.message, "escape") {
		// The real mistake is an unclosed quote on an earlier line, which a quote on errLine
		// closed by accident. Report the line where that string begins. start counts from 1 and
		// includes the newline that parseLines prepends, hence the 2.
		f, errLine = before, max(min(before.start-2, errLine), 0)
	}
	prevLine := errLine - 1
	for prevLine >= 0 && isBlank(lines[prevLine]) {
		prevLine--
	}
	for _, i := range []int{errLine, prevLine} { // the parser often detects a mistake one line late
		if i < 0 {
			break
		}
		if cause := badCharacter(lines[i], f); cause != "" {
			return fmt.Errorf("line %d: %s", i+1, cause)
		}
	}
	if strings.HasPrefix(f.message, "mapping values") && prevLine >= 0 && lacksColon.MatchString(lines[prevLine]) {
		return fmt.Errorf("line %d: %s", prevLine+1, causeByMessage["could not find expected ':'"])
	}
	return fmt.Errorf("line %d: %s", errLine+1, describeCause(lines, errLine, prevLine, f))
}

// withoutEarlierDocuments replaces the YAML documents before the one that has failure f with empty
// lines, provided that f still occurs without them. The search in explainSyntaxError then does not
// parse those documents again for every prefix.
func withoutEarlierDocuments(lines []string, f parseFailure) []string {
	for i := min(f.start-2, len(lines)-1); i > 0; i-- {
		if strings.HasPrefix(lines[i], "---") {
			if rest := append(slices.Repeat([]string{"\n"}, i), lines[i:]...); parseLines(rest) == f {
				return rest
			}
			break
		}
	}
	return lines
}

// isBlank reports whether line is empty or only a comment.
func isBlank(line string) bool {
	line = strings.TrimLeft(line, " \n")
	return line == "" || line[0] == '#'
}

func isListItem(line string) bool { return strings.HasPrefix(line[indent(line):], "- ") }

func indent(line string) int { return len(line) - len(strings.TrimLeft(line, " ")) }

var (
	lacksColon      = regexp.MustCompile(`^ *\w([^:]|:\S)*$`) // a line of text without "key: "
	quotedOrComment = regexp.MustCompile(`"[^"]*"|'[^']*'|\s#.*`)
	keyOrDash       = regexp.MustCompile(`^([\w.-]+:|-)`)
)

// badCharacter describes a character in line that would explain failure f, such as a tab in the
// indentation or an invisible character. It returns "" if there is none. The descriptions other
// than the tab's come from textfile.Suspect, which returns "" for an ordinary character.
func badCharacter(line string, f parseFailure) string {
	isEncodingError := strings.Contains(f.message, "UTF-8") || strings.Contains(f.message, "control characters")
	if !isEncodingError {
		if line = quotedOrComment.ReplaceAllString(line, "_"); strings.HasPrefix(strings.TrimLeft(line, " -"), "\t") {
			return "a tab in the indentation; indent YAML with spaces"
		}
	}
	for i, r := range line {
		if isEncodingError && (r == utf8.RuneError || r < '\u00A0') || !isEncodingError && (textfile.Invisible(r) || r == '`') {
			if description := textfile.Suspect(line[i:]); description != "" {
				return description
			}
		}
	}
	return ""
}

// causeByMessage rewords the parser's messages that usually have a single cause.
var causeByMessage = map[string]string{
	unclosedQuote:                         "a quote is not closed",
	"found unexpected document indicator": "a quote is not closed",
	"could not find expected ':'":         "a key needs a colon and a space after it",
	"did not find expected ',' or ']'":    "a comma or the closing ] is missing; quote items that contain brackets or braces",
	"did not find expected ',' or '}'":    "a comma or the closing } is missing; quote values that contain brackets or braces",
	"did not find expected node content":  "a value is missing, or it begins with punctuation and needs quotes",
	"found unknown escape character":      `unknown escape in double quotes; write a backslash as \\, or use single quotes`,

	"found character that cannot start any token": "a value that begins with @, % or ` needs quotes",
}

// describeCause returns the likely cause of failure f in lines[errLine]. prevLine is the index of
// the nearest non-blank line before it, or -1.
func describeCause(lines []string, errLine, prevLine int, f parseFailure) string {
	if reworded, ok := causeByMessage[f.message]; ok {
		return reworded
	}
	isolatedMessage := parseLines(lines[errLine : errLine+1]).message // how the line fails when parsed alone
	switch {
	case strings.Contains(f.message, "anchor"):
		return "an alias (*name) has no anchor (&name) above it; quote a value that begins with *"
	case strings.HasPrefix(isolatedMessage, "mapping values"):
		return `a second ": " in one line; quote the value, or put the nested key on a line of its own`
	case isolatedMessage == "did not find expected key":
		return "unexpected text after a closing quote or bracket"
	case prevLine >= 0 && indent(lines[errLine]) == indent(lines[prevLine]) && isListItem(lines[errLine]) != isListItem(lines[prevLine]):
		return "a list item and a key at the same level; check the indentation and the dashes"
	case prevLine >= 0 && isolatedMessage != f.message:
		return fmt.Sprintf("wrong indentation: this line is indented by %d, and line %d by %d", indent(lines[errLine]), prevLine+1, indent(lines[prevLine]))
	}
	return f.message
}

// checkPlain rejects a plain (unquoted) scalar that has an invisible character, such as a no-break
// space, where a space was probably intended: at its start or end, or after "key:" or "-". YAML
// would treat the character as text, and so silently change a value or the nesting of a field.
func checkPlain(n *yaml.Node) error {
	if n.Style != 0 || !strings.ContainsFunc(n.Value, textfile.Invisible) {
		return nil
	}
	first, _ := utf8.DecodeRuneInString(keyOrDash.ReplaceAllString(n.Value, ""))
	last, _ := utf8.DecodeLastRuneInString(n.Value)
	for _, r := range []rune{first, last} {
		if textfile.Invisible(r) {
			return errorAt(n, "%s, or quote the text", textfile.Suspect(string(r)))
		}
	}
	return nil
}
