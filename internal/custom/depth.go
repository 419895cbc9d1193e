package custom

// MaxDepth limits the nesting of arrays and objects in a custom function's requests, records, replies
// and actions. Muster embeds those values in others, and its encoder fails at a depth of 10,000.
const MaxDepth = 256

// DeeperThan reports whether the arrays and objects of a JSON text nest more than limit deep.
func DeeperThan(text []byte, limit int) bool {
	if len(text) <= limit {
		return false
	}
	depth, inString := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			inString = !inString
		case inString && c == '\\':
			i++
		case inString:
		case c == '[', c == '{':
			if depth++; depth > limit {
				return true
			}
		case c == ']', c == '}':
			depth--
		}
	}
	return false
}
