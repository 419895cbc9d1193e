package wire

import "strings"

// Within reports whether every NATS subject that matches inner also matches outer. Both arguments
// may contain the wildcards "*" and ">".
func Within(inner, outer string) bool {
	for {
		innerToken, innerRest, innerHasMore := strings.Cut(inner, ".")
		outerToken, outerRest, outerHasMore := strings.Cut(outer, ".")
		switch {
		case outerToken == ">":
			return true
		case innerToken == ">", outerToken != "*" && outerToken != innerToken:
			return false
		case !innerHasMore || !outerHasMore:
			return innerHasMore == outerHasMore
		}
		inner, outer = innerRest, outerRest
	}
}

// Overlap reports whether at least one NATS subject matches both of the patterns a and b.
func Overlap(a, b string) bool {
	aTokens, bTokens := strings.Split(a, "."), strings.Split(b, ".")
	for i := range min(len(aTokens), len(bTokens)) {
		switch {
		case aTokens[i] == ">", bTokens[i] == ">":
			return true
		case aTokens[i] != "*" && bTokens[i] != "*" && aTokens[i] != bTokens[i]:
			return false
		}
	}
	return len(aTokens) == len(bTokens)
}
