package resolve

import "muster/runtime/spec"

// flagHelp maps the JSON fields of request bodies to the help text of the command-line flags that
// are generated from them.
var flagHelp = map[string]string{
	"max_age": "Fail if the answer is older than this duration, such as 5s.",
	"dns":     "Take the backends from the SRV records of a name.",
	"static":  "A fixed list of backends, each as name=host:port.",
	"leases":  "Use the backends that register themselves.",
	"address": "Where clients reach the backend, as host:port.",
	"ttl":     "How long the lease lasts unless it is renewed: 1s to 1h, by default 30s.",
	"lease":   "The token of the lease.",
	"claim":   "Register with a --lease token of your choice: take_over replaces another holder of the name, if_free does not.",
	"end":     "End the lease.",
}

// command describes the CLI command of an operation whose request body has the given fields. Each
// example is a list of arguments for that command.
func command(fields []string, examples ...string) spec.Command {
	c := spec.Command{Examples: examples, Help: map[string]string{}}
	for _, field := range fields {
		c.Help[field] = flagHelp[field]
	}
	return c
}
