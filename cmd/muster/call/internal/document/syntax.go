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

// failure is an error of the YAML parser. The zero value is success.
type failure struct {
	message string
	start   int // the line where the enclosing construct begins, give or take one
}

const openQuote = "found unexpected end of stream"

// parserError takes an error's text apart. The library has no error codes, and its types vary by version.
var parserError = regexp.MustCompile(`(?s)^(?:yaml: )?(?:line (\d+): )?(.*)`)

func parseLines(lines []string) failure {
	// The parser takes line 0 for "unknown", so the text must not begin there.
	for in := yaml.NewDecoder(strings.NewReader("\n" + strings.Join(lines, ""))); ; {
		err := in.Decode(new(yaml.Node))
		if errors.Is(err, io.EOF) {
			return failure{}
		} else if err != nil {
			parts := parserError.FindStringSubmatch(err.Error())
			line, _ := strconv.Atoi(parts[1]) // 0 if there is none
			return failure{parts[2], line}
		}
	}
}

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// explain replaces a syntax error by one with the right line and the cause. The parser only reports
// where the enclosing block begins, so explain searches for the shortest prefix that fails alike.
func explain(text []byte, err error) error {
	lines := slices.Collect(strings.Lines(lineEnds.Replace(string(text))))
	f := parseLines(lines)
	if f == (failure{}) || len(lines) == 0 {
		return err
	}
	lines = withoutEarlierDocuments(lines, f)
	at := sort.Search(len(lines)-1, func(i int) bool { return parseLines(lines[:i+1]) == f })
	if before := parseLines(lines[:at]); before.message == openQuote && !strings.Contains(f.message, "escape") {
		f, at = before, max(min(before.start-2, at), 0) // a later quote closed the string by accident
	}
	above := at - 1
	for above >= 0 && isBlank(lines[above]) {
		above--
	}
	for _, i := range []int{at, above} { // the parser often notices one line late
		if i < 0 {
			break
		}
		if cause := badCharacter(lines[i], f); cause != "" {
			return fmt.Errorf("line %d: %s", i+1, cause)
		}
	}
	if strings.HasPrefix(f.message, "mapping values") && above >= 0 && lacksColon.MatchString(lines[above]) {
		return fmt.Errorf("line %d: %s", above+1, causes["could not find expected ':'"])
	}
	return fmt.Errorf("line %d: %s", at+1, cause(lines, at, above, f))
}

// withoutEarlierDocuments blanks the documents before a failure if it does not depend on them, so
// that the search does not parse a large file many times.
func withoutEarlierDocuments(lines []string, f failure) []string {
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

func isBlank(line string) bool {
	line = strings.TrimLeft(line, " \n")
	return line == "" || line[0] == '#'
}

func isItem(line string) bool { return strings.HasPrefix(line[indent(line):], "- ") }

func indent(line string) int { return len(line) - len(strings.TrimLeft(line, " ")) }

var (
	lacksColon = regexp.MustCompile(`^ *\w([^:]|:\S)*$`)
	freeText   = regexp.MustCompile(`"[^"]*"|'[^']*'|\s#.*`)
	keyOrDash  = regexp.MustCompile(`^([\w.-]+:|-)`)
)

// badCharacter describes a character of a line that explains a failure, or returns "".
func badCharacter(line string, f failure) string {
	encoding := strings.Contains(f.message, "UTF-8") || strings.Contains(f.message, "control characters")
	if !encoding {
		if line = freeText.ReplaceAllString(line, "_"); strings.HasPrefix(strings.TrimLeft(line, " -"), "\t") {
			return "a tab in the indentation; YAML is indented with spaces"
		}
	}
	for i, r := range line {
		if encoding && (r == utf8.RuneError || r < '\u00A0') || !encoding && (textfile.Invisible(r) || r == '`') {
			if what := textfile.Suspect(line[i:]); what != "" {
				return what
			}
		}
	}
	return ""
}

// causes rewords the parser's messages that have one usual cause.
var causes = map[string]string{
	openQuote:                             "a quote is not closed",
	"found unexpected document indicator": "a quote is not closed",
	"could not find expected ':'":         "a key needs a colon and a space after it",
	"did not find expected ',' or ']'":    "a comma or the closing ] is missing; quote items that contain brackets or braces",
	"did not find expected ',' or '}'":    "a comma or the closing } is missing; quote values that contain brackets or braces",
	"did not find expected node content":  "a value is missing, or it begins with punctuation and needs quotes",
	"found unknown escape character":      `unknown escape in double quotes; write a backslash as \\, or use single quotes`,

	"found character that cannot start any token": "a value that begins with @, % or ` needs quotes",
}

// cause describes a failure in lines[at]. above is the nearest line before it with content, or -1.
func cause(lines []string, at, above int, f failure) string {
	if known, ok := causes[f.message]; ok {
		return known
	}
	alone := parseLines(lines[at : at+1]).message
	switch {
	case strings.Contains(f.message, "anchor"):
		return "an alias (*name) has no anchor (&name) above it; quote a value that begins with *"
	case strings.HasPrefix(alone, "mapping values"):
		return `a second ": " in one line; quote the value, or put the nested key on a line of its own`
	case alone == "did not find expected key":
		return "unexpected text after a closing quote or bracket"
	case above >= 0 && indent(lines[at]) == indent(lines[above]) && isItem(lines[at]) != isItem(lines[above]):
		return "a list item and a key at the same level; check the indentation and the dashes"
	case above >= 0 && alone != f.message:
		return fmt.Sprintf("wrong indentation: this line is indented by %d, and line %d by %d", indent(lines[at]), above+1, indent(lines[above]))
	}
	return f.message
}

// checkPlain refuses an unquoted scalar with an invisible character where a space was meant. YAML
// would make it part of the text, and so move a field to another level or change a value.
func checkPlain(n *yaml.Node) error {
	if n.Style != 0 || !strings.ContainsFunc(n.Value, textfile.Invisible) {
		return nil
	}
	first, _ := utf8.DecodeRuneInString(keyOrDash.ReplaceAllString(n.Value, ""))
	last, _ := utf8.DecodeLastRuneInString(n.Value)
	for _, r := range []rune{first, last} {
		if textfile.Invisible(r) {
			return wrong(n, "%s, or quote the text", textfile.Suspect(string(r)))
		}
	}
	return nil
}
