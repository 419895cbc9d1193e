package machine

import (
	"pgregory.net/rapid"

	_ "muster/internal/fixedseed"
)

// choice picks one of n. What happens in a test's world hangs on nothing else.
type choice func(n int) int

// every runs a world once for each way in which it can choose, and returns how many there are.
func every(run func(choice)) int {
	var path, of []int
	for n := 1; ; n++ {
		i := 0
		run(func(n int) int {
			if i == len(path) {
				path, of = append(path, 0), append(of, n)
			}
			i++
			return path[i-1]
		})
		last := i - 1
		for last >= 0 && path[last]+1 == of[last] {
			last--
		}
		if last < 0 {
			return n
		}
		path, of = path[:last+1], of[:last+1]
		path[last]++
	}
}

// drawn chooses at random.
func drawn(t *rapid.T) choice {
	return func(n int) int { return rapid.IntRange(0, n-1).Draw(t, "choice") }
}

// failer is *testing.T or *rapid.T.
type failer interface {
	Helper()
	Fatalf(format string, args ...any)
}
