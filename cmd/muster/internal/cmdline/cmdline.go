// Package cmdline lets the flags that many commands share precede the command's name, as in `muster
// --context prod status`. The parser, kong, accepts a flag only after the command that declares it,
// so [Normalize] reorders the arguments first.
package cmdline

import (
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// shared lists the flags that may precede a command. Each takes a value.
var shared = strings.Fields("--nats --creds --context --tlsca --inbox-prefix --timeout --output -o --log-level --log-format")

// CutShared splits args into the leading shared flags, with their values, and the remaining
// arguments.
func CutShared(args []string) (flags, rest []string) {
	n := 0
	for n < len(args) {
		name, _, hasInlineValue := strings.Cut(args[n], "=")
		if !slices.Contains(shared, name) || !hasInlineValue && n+1 == len(args) {
			break
		}
		if n++; !hasInlineValue {
			n++
		}
	}
	return args[:n], args[n:]
}

// IsNamed reports whether word is the name of a command or one of its aliases.
func IsNamed(command *kong.Node, word string) bool {
	return command.Name == word || slices.Contains(command.Aliases, word)
}

// Normalize moves the shared flags that precede a command or subcommand name to just after the last
// such name, and replaces command aliases with the commands' names. node is the root of kong's
// command tree. If args do not name a runnable command, Normalize drops those flags, so that kong
// prints the help or reports the unknown command instead of an unknown flag.
func Normalize(node *kong.Node, args []string) []string {
	var names, moved []string
	for len(node.Children) > 0 {
		flags, rest := CutShared(args)
		child := slices.IndexFunc(node.Children, func(n *kong.Node) bool { return len(rest) > 0 && IsNamed(n, rest[0]) })
		if child < 0 && node.DefaultCmd == nil {
			return slices.Concat(names, rest)
		} else if child < 0 {
			break
		}
		node, args = node.Children[child], rest[1:]
		names, moved = append(names, node.Name), append(moved, flags...)
	}
	return slices.Concat(names, moved, args)
}
