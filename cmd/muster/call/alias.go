package call

import (
	"bytes"
	"cmp"
	"slices"
	"strconv"

	"github.com/go-json-experiment/json/jsontext"
)

// aliases maps the wire name (the name in the protocol) of an op, a request field or an enum value
// to the word that operators use for it, such as "return" to "rollback". The command line accepts
// both and always sends the wire name, so that servers of every release understand the request.
type aliases map[string]string

// display returns the word that help shows for a wire name.
func (a aliases) display(name string) string { return cmp.Or(a[name], name) }

// wireName returns the wire name for word, which may be an alias.
func (a aliases) wireName(word string) string {
	for name, alias := range a {
		if alias == word {
			return name
		}
	}
	return word
}

// resolveAliases replaces aliases with wire names in body, the JSON object that the command c will
// send as its request. It changes only the names of top-level fields and their enum values, which
// c.flags lists as Choices. Line breaks are preserved, so line numbers in later errors match the
// user's input. From the first syntax error on, body is copied unchanged.
func (c *opCommand) resolveAliases(body []byte) []byte {
	if len(c.aliases) == 0 {
		return body
	}
	var out []byte
	var field string // wire name of the current top-level field
	copied := 0      // body[:copied] has been appended to out
	dec := jsontext.NewDecoder(bytes.NewReader(body), jsontext.AllowDuplicateNames(true))
	for {
		token, err := dec.ReadToken()
		if err != nil {
			return append(out, body[copied:]...)
		}
		if dec.StackDepth() != 1 || token.Kind() != '"' {
			continue
		}
		word, end := token.String(), int(dec.InputOffset())
		name := c.aliases.wireName(word)
		if _, count := dec.StackIndex(1); count%2 == 1 { // odd tokens of an object are field names
			field = name
		} else if !slices.ContainsFunc(c.flags, func(f fieldFlag) bool { return f.Name == field && slices.Contains(f.Choices, name) }) {
			continue
		}
		if before, ok := bytes.CutSuffix(body[copied:end], []byte(strconv.Quote(word))); ok && name != word {
			out, copied = strconv.AppendQuote(append(out, before...), name), end
		}
	}
}
