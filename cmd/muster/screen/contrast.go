package screen

// contrastContext is the number of equal characters that [Contrast] keeps on each side of a difference.
const contrastContext = 16

// Contrast escapes an old and a new value with [Safe]. If one is wider than width columns, it shortens
// both to the part that differs, with some context. If that part is still too long, its middle is left
// out. A width of 0 means unlimited.
func Contrast(before, after string, width int) (shortBefore, shortAfter string) {
	if before, after = Safe(before), Safe(after); width <= 0 || max(Width(before), Width(after)) <= width {
		return before, after
	}
	a, b := []rune(before), []rune(after)
	prefix, suffix, shorter := 0, 0, min(len(a), len(b))
	for prefix < shorter && a[prefix] == b[prefix] {
		prefix++
	}
	for prefix+suffix < shorter && a[len(a)-1-suffix] == b[len(b)-1-suffix] {
		suffix++
	}
	prefix, suffix = max(prefix-contrastContext, 0), max(suffix-contrastContext, 0)
	half := max(width/2, 2*contrastContext) // reaches past the context
	shorten := func(value []rune) string {
		value = value[prefix : len(value)-suffix]
		text := string(value)
		if len(value) > 2*half {
			text = string(value[:half]) + "…" + string(value[len(value)-half:])
		}
		if prefix > 0 {
			text = "…" + text
		}
		if suffix > 0 {
			text += "…"
		}
		return text
	}
	return shorten(a), shorten(b)
}
