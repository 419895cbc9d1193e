package spec

import (
	"fmt"
	"slices"
	"strings"

	"muster/wire"
)

// CheckPage validates the request for one page of a list, and returns the page size, with the
// default applied. The list consists of bucket keys, each of which is made of namesPerKey
// dot-separated names.
func CheckPage(p wire.Page, namesPerKey int) (limit int, err error) {
	if p.After != "" {
		parts := strings.Split(p.After, ".")
		if len(parts) != namesPerKey || slices.ContainsFunc(parts, func(s string) bool { return !wire.ValidName(s) }) {
			expected := "a name that matches "
			if namesPerKey > 1 {
				expected = fmt.Sprintf("%d dot-separated names that each match ", namesPerKey)
			}
			return 0, wire.Invalid("after", "after must be the value of next from the previous page: %s%s", expected, wire.NamePattern)
		}
	}
	switch {
	case p.Limit == 0:
		return wire.PageDefault, nil
	case p.Limit < 0 || p.Limit > wire.PageMax:
		return 0, wire.Invalid("limit", "limit must be 1 to %d", wire.PageMax)
	}
	return p.Limit, nil
}

// CutPage returns up to limit of the keys that sort after the key after. keys must be sorted. next
// is the value of after for the following page, or "" if this is the last page.
func CutPage(keys []string, after string, limit int) (page []string, next string) {
	from, found := slices.BinarySearchFunc(keys, after, strings.Compare)
	if found {
		from++
	}
	keys = keys[from:]
	if len(keys) <= limit {
		return keys, ""
	}
	return keys[:limit], keys[limit-1]
}
