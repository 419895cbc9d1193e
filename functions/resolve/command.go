package resolve

import "muster/runtime/spec"

// flagHelp is what the command line says of the members of bodies.
var flagHelp = map[string]string{
	"max_age": "Refuse an answer that is older, as 5s.",
	"dns":     "Take the backends from the SRV records of a name.",
	"static":  "A fixed list of backends, each as name=host:port.",
	"leases":  "The backends are those that register.",
	"address": "Where clients reach the backend, as host:port.",
	"ttl":     "How long the lease lasts unless it is renewed: 1s to 1h, by default 30s.",
	"lease":   "The token of the lease.",
	"claim":   "With a token of your choice: take_over takes the name from another holder, if_free does not.",
	"end":     "End the lease.",
}

// command is that of an op with these members.
func command(members []string, examples ...string) spec.Command {
	c := spec.Command{Examples: examples, Help: map[string]string{}}
	for _, m := range members {
		c.Help[m] = flagHelp[m]
	}
	return c
}
