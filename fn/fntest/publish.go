package fntest

import "muster/internal/fn/source"

// Publish passes a message on an application's subject to the op that subscribes to it. in is the
// op's request, or a structured CloudEvent that holds it. Every call counts as a new message.
func Publish[R, In any](r *Runner[R], subject string, in In) {
	r.t.Helper()
	data := encode(r.t, in)
	for _, s := range r.def.Subscriptions {
		key, matches := source.Key(s.Subject, subject)
		if !matches {
			continue
		}
		r.later("message on "+subject, 0, func() error {
			request, err := source.Decode(subject, nil, data)
			if err == nil {
				_, err = r.run(s.Op, key, request.Body, 0)
			}
			return err
		})
		r.drain()
		return
	}
	r.t.Fatalf("the function does not subscribe to %s; add that with Subscribe", subject)
}
