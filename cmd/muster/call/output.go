package call

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/screen"
)

// outputFormat is the value of the -o flag: "table", "json", or "" for the default; see useTable.
type outputFormat string

func (o *outputFormat) UnmarshalText(text []byte) error {
	if *o = outputFormat(text); *o != "table" && *o != "json" && *o != "" {
		return errors.New("must be table or json")
	}
	return nil
}

// useTable reports whether to print tables instead of JSON. By default only terminals get tables.
func (o outputFormat) useTable(out io.Writer) bool {
	return o == "table" || o == "" && cli.Terminal(out) != nil
}

// printJSON prints text, which is JSON, followed by a newline. JSON strings may contain characters
// that a terminal would interpret, such as bidirectional controls, so on a terminal those are
// escaped.
func printJSON(out io.Writer, text []byte) {
	if cli.Terminal(out) == nil {
		fmt.Fprintf(out, "%s\n", text)
		return
	}
	var b strings.Builder
	for _, r := range string(text) {
		if screen.Acts(r) && r != '\n' && r != '\t' { // Acts reports whether a terminal may interpret r
			fmt.Fprintf(&b, `\u%04x`, r)
		} else {
			b.WriteRune(r)
		}
	}
	fmt.Fprintln(out, b.String())
}

// printWrapped prints a formatted message, wrapped to the width of out.
func printWrapped(out io.Writer, format string, args ...any) {
	fmt.Fprintln(out, strings.Join(screen.Wrap(fmt.Sprintf(format, args...), screen.Of(out).Width), "\n"))
}

// abbreviateList joins the first few names with commas, and gives the number of the remaining ones.
func abbreviateList(names []string) string {
	const maxShown = 8
	if len(names) > maxShown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxShown], ", "), len(names)-maxShown)
	}
	return strings.Join(names, ", ")
}
