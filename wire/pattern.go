package wire

import "strings"

// Within tells whether every subject of the pattern s is one of the pattern in.
func Within(s, in string) bool {
	for {
		token, rest, more := strings.Cut(s, ".")
		pattern, patterns, morePatterns := strings.Cut(in, ".")
		switch {
		case pattern == ">":
			return true
		case token == ">", pattern != "*" && pattern != token:
			return false
		case !more || !morePatterns:
			return more == morePatterns
		}
		s, in = rest, patterns
	}
}

// Overlap tells whether two patterns have a subject in common.
func Overlap(a, b string) bool {
	as, bs := strings.Split(a, "."), strings.Split(b, ".")
	for i := range min(len(as), len(bs)) {
		switch {
		case as[i] == ">", bs[i] == ">":
			return true
		case as[i] != "*" && bs[i] != "*" && as[i] != bs[i]:
			return false
		}
	}
	return len(as) == len(bs)
}
