package machine

import (
	"pgregory.net/rapid"
)

// choice returns a number in [0, n). It is the only source of nondeterminism in a simulation.
type choice func(n int) int

// forEachPath calls run once for every possible sequence of choices, and returns the number of
// runs.
func forEachPath(run func(choice)) int {
	var path, options []int
	for n := 1; ; n++ {
		i := 0
		run(func(n int) int {
			if i == len(path) {
				path, options = append(path, 0), append(options, n)
			}
			i++
			return path[i-1]
		})
		last := i - 1
		for last >= 0 && path[last]+1 == options[last] {
			last--
		}
		if last < 0 {
			return n
		}
		path, options = path[:last+1], options[:last+1]
		path[last]++
	}
}

// randomChoice returns a choice that draws from rapid.
func randomChoice(t *rapid.T) choice {
	return func(n int) int { return rapid.IntRange(0, n-1).Draw(t, "choice") }
}

// failer is *testing.T or *rapid.T.
type failer interface {
	Helper()
	Fatalf(format string, args ...any)
}
