package spec

import (
	"context"
	"time"
)

// Command is what is special about an op on the command line. With the zero value the op has a command all the same: its ids are the
// arguments, the members of its body the flags, and its reply is a table. Members are named as in JSON.
type Command struct {
	Examples []string          // what stands behind the op's name, as "h1 web --state up"; without any, one is made up
	Help     map[string]string // a sentence for a flag, by its member or by the name in Unless
	Unless   map[string]string // members that are sent as true unless a flag is given, and its name
	Without  []string          // members that have no flag, since the op refuses them
	Omit     []string          // members of the reply, at any depth, that tables leave out
	Lists    string            // the id whose names the reply lists, as "hive": shells complete them from here
	Timeout  time.Duration     // of an op that takes longer than others
	Formats  map[string]Format // files that -f takes besides JSON, by how their names end, as ".toml"

	// Aliases gives the usual word for the op's name, a request field or an enum value, by wire
	// name. The command line shows the alias, accepts both, and sends the wire name.
	Aliases map[string]string
}

// Format makes a request's body of a file. An error of Ask is returned with its chain; any other says what is wrong with the file, without
// naming it.
type Format func(context.Context, File) (body []byte, err error)

// File is what a [Format] gets.
type File struct {
	Text []byte
	IDs  []string          // the names in the subject
	Keys map[string]string // secrets that the file names and does not hold, from --bgp-key
	Note func(text string) // tells whoever runs the command
	// Ask sends a request as that user, and decodes its reply.
	Ask func(ctx context.Context, subject string, body, reply any) error
}
