// Command limiter allows each IP address 3 requests in 10 seconds. See docs/http.md.
package main

import (
	"time"

	"muster/fn"
)

const limit, period = 3, 10 * time.Second

type Window struct {
	Left int       `json:"left"`
	Ends time.Time `json:"ends"`
}

var errLimited = fn.Code("RateLimited", 429, "too many requests from this address")

func function() *fn.Function[Window] {
	f := fn.New[Window]("limiter", "address")
	fn.Change(f, "take", "count a request", func(c *fn.Call, w *Window, _ struct{}) (Window, error) {
		if !c.Time.Before(w.Ends) {
			*w = Window{limit, c.Time.Add(period)}
		} else if w.Left == 0 {
			return *w, errLimited
		}
		w.Left--
		return *w, nil
	})
	f.Expire(period)
	return f
}

func main() { function().Main() }
