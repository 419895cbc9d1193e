package call

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/screen"
)

// output is the flag -o.
type output string

func (o *output) UnmarshalText(text []byte) error {
	if *o = output(text); *o != "table" && *o != "json" && *o != "" {
		return errors.New("must be table or json")
	}
	return nil
}

// table tells whether what is printed is for people.
func (o output) table(out io.Writer) bool {
	return o == "table" || o == "" && cli.Terminal(out) != nil
}

// printJSON prints a line of JSON. A terminal gets escapes for what JSON lets stand in a string and it would act on.
func printJSON(out io.Writer, text []byte) {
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

// say prints a sentence that fits the screen.
func say(out io.Writer, format string, args ...any) {
	fmt.Fprintln(out, strings.Join(screen.Wrap(fmt.Sprintf(format, args...), screen.Of(out).Width), "\n"))
}

// some names the first few of many.
func some(names []string) string {
	const few = 8
	if len(names) > few {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:few], ", "), len(names)-few)
	}
	return strings.Join(names, ", ")
}
