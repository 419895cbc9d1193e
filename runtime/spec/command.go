package spec

import (
	"context"
	"time"
)

// Command customizes the CLI command that Muster generates for an op. The zero value gives the
// default command: the parameters of the op's subject are the arguments, the fields of the request
// body are the flags, and the reply is shown as a table. The settings below refer to request and
// reply fields by their JSON names.
type Command struct {
	// Hidden omits the command, for an op that is one step of a protocol.
	Hidden bool
	// Examples holds the arguments of example invocations for the help text, such as "h1 web
	// --state up". If it is empty, an example is generated.
	Examples []string
	// Help gives the help text of flags, by field name or by a flag name from Unless.
	Help map[string]string
	// Unless maps a boolean field to the name of a flag that inverts it. The field is sent as true
	// unless that flag is given.
	Unless map[string]string
	// Without lists request fields that get no flag, because the op rejects them.
	Without []string
	// Omit lists reply fields, at any depth, that tables do not show.
	Omit []string
	// Lists names the subject parameter, such as "service", whose values the op's reply lists.
	// Shell completion calls the op to complete that parameter.
	Lists string
	// Timeout, if not zero, replaces the command's default deadline for the request, for a slow op.
	Timeout time.Duration
	// Formats holds the formats, besides JSON, in which the -f flag accepts a file with the request
	// body. It is keyed by file extension, such as ".toml".
	Formats map[string]Format

	// Aliases maps the API name of the op, a request field or an enum value to a more familiar
	// word. The command line shows the alias, accepts both, and sends the API name.
	Aliases map[string]string
}

// Format converts a file into a JSON request body. If [File.Ask] fails, the Format must return that
// error, or wrap it with %w. Any other error describes what is wrong with the file, and omits the
// file's name.
type Format func(context.Context, File) (body []byte, err error)

// File is the input of a [Format].
type File struct {
	Text []byte            // the file's contents
	IDs  []string          // values of the subject's parameters
	Keys map[string]string // BGP authentication keys from the --bgp-key flag, by the name that the file uses for them
	Note func(text string) // prints a notice to the user
	// Ask sends a request with the user's credentials and decodes the reply.
	Ask func(ctx context.Context, subject string, body, reply any) error
}
