package cmdio

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/screen"
)

// OutputFormat is the value of the -o flag: "table", "json", or "" for the default; see UseTable.
type OutputFormat string

func (o *OutputFormat) UnmarshalText(text []byte) error {
	if *o = OutputFormat(text); *o != "table" && *o != "json" && *o != "" {
		return errors.New("must be table or json")
	}
	return nil
}

// UseTable reports whether to print tables instead of JSON. By default only terminals get tables.
func (o OutputFormat) UseTable(out io.Writer) bool {
	return o == "table" || o == "" && cli.Terminal(out) != nil
}

// PrintJSON prints text, which is JSON, followed by a newline. JSON strings may contain characters
// that a terminal would interpret, such as bidirectional controls, so on a terminal those are
// escaped.
func PrintJSON(out io.Writer, text []byte) {
	if cli.Terminal(out) == nil {
		fmt.Fprintf(out, "%s\n", text)
		return
	}
	var b strings.Builder
	for _, r := range string(text) {
		if screen.Acts(r) && r != '\n' && r != '\t' {
			fmt.Fprintf(&b, `\u%04x`, r)
		} else {
			b.WriteRune(r)
		}
	}
	fmt.Fprintln(out, b.String())
}

// PrintWrapped prints a formatted message, wrapped to the width of out.
func PrintWrapped(out io.Writer, format string, args ...any) {
	fmt.Fprintln(out, strings.Join(screen.Wrap(fmt.Sprintf(format, args...), screen.Of(out).Width), "\n"))
}

// AbbreviateList joins the first few names with commas, and gives the number of the remaining ones.
func AbbreviateList(names []string) string {
	const maxShown = 8
	if len(names) > maxShown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxShown], ", "), len(names)-maxShown)
	}
	return strings.Join(names, ", ")
}
