package tier

import (
	"runtime"
	"sync"
	"testing"
)

// recorder is a test that only records how it ends.
type recorder struct {
	testing.TB
	outcome string
}

func (r *recorder) Skipf(string, ...any) {
	r.outcome = "is skipped"
	runtime.Goexit()
}

func (r *recorder) Fatalf(string, ...any) {
	r.outcome = "fails"
	runtime.Goexit()
}

func TestTiers(t *testing.T) {
	marks := map[string]func(testing.TB){
		"Slow":           Slow,
		"Full":           Full,
		"Needs(sh)":      func(t testing.TB) { Needs(t, "sh") },
		"Needs(missing)": func(t testing.TB) { Needs(t, "sh", "no-such-program") },
	}
	for _, c := range []struct{ tier, ci, mark, want string }{
		{"", "", "Slow", "is skipped"},
		{"slow", "", "Slow", "runs"},
		{"full", "", "Slow", "runs"},
		{"slow", "", "Full", "is skipped"},
		{"full", "", "Full", "runs"},
		{"1", "", "Slow", "fails"},
		{"", "true", "Needs(missing)", "is skipped"},
		{"slow", "true", "Needs(sh)", "runs"},
		{"slow", "", "Needs(missing)", "is skipped"},
		{"slow", "true", "Needs(missing)", "fails"},
	} {
		t.Setenv("TEST_TIER", c.tier)
		t.Setenv("CI", c.ci)

		test := &recorder{TB: t, outcome: "runs"}
		var done sync.WaitGroup
		done.Go(func() { marks[c.mark](test) })
		done.Wait()

		if test.outcome != c.want {
			t.Errorf("with TEST_TIER=%q and CI=%q, a test that calls %s %s; want: it %s", c.tier, c.ci, c.mark, test.outcome, c.want)
		}
	}
}
