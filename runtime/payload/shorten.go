package payload

import (
	"slices"
	"unicode/utf8"
)

// Shorten reduces the JSON size of a reply by excess bytes, by truncating one string in each of the
// reply's items. text returns a pointer to that string. The longest strings are cut to a common
// length, and items is updated in place. Shorten returns the remaining excess, which is 0 unless
// the reply is too large even with all those strings empty.
func Shorten[K comparable, L any](items map[K]L, text func(*L) *string, excess int) int {
	if excess <= 0 {
		return 0
	}
	sizes, budget := make([]int, 0, len(items)), -excess
	for _, item := range items {
		n := quotedSize(*text(&item))
		sizes, budget = append(sizes, n), budget+n
	}
	limit := maxItemSize(sizes, max(budget, 0))
	for key, item := range items {
		if t := text(&item); quotedSize(*t) > limit {
			*t = truncate(*t, limit)
			items[key] = item
		}
	}
	return max(-budget, 0)
}

// maxItemSize returns the largest limit for which sizes, each capped at that limit, add up to at
// most budget. It sorts sizes in place.
func maxItemSize(sizes []int, budget int) (limit int) {
	slices.Sort(sizes)
	for i, n := range sizes {
		if limit = budget / (len(sizes) - i); limit < n {
			break
		}
		budget -= n
	}
	return limit
}

// truncate cuts s, whose quotedSize must exceed limit, to a quotedSize of at most limit. The result
// ends with an ellipsis if one fits.
func truncate(s string, limit int) string {
	ellipsis := "…"
	if limit < len(ellipsis) {
		ellipsis = ""
	}
	budget := limit - len(ellipsis)
	for i, r := range s {
		if budget -= quotedRuneSize(r); budget < 0 {
			return s[:i] + ellipsis
		}
	}
	return s
}

// quotedSize returns the size of s in bytes after JSON escaping, without the enclosing quotes.
func quotedSize(s string) (n int) {
	for _, r := range s {
		n += quotedRuneSize(r)
	}
	return n
}

func quotedRuneSize(r rune) int {
	switch {
	case r == '"', r == '\\', r == '\b', r == '\f', r == '\n', r == '\r', r == '\t':
		return len(`\n`)
	case r < ' ':
		return len(`\u0000`)
	}
	return utf8.RuneLen(r)
}
