// Package fn lets you write your own Muster function: a NATS service that keeps one typed record per
// key, and changes it with plain Go functions. Start with [New] and [Change]:
//
//	type Counter struct {
//		Value int `json:"value"`
//	}
//
//	type Add struct {
//		By int `json:"by"`
//	}
//
//	func main() {
//		f := fn.New[Counter]("counter", "key")
//		fn.Change(f, "add", "add to a counter", func(_ *fn.Call, c *Counter, in Add) (Counter, error) {
//			c.Value += in.By
//			return *c, nil
//		})
//		f.Main()
//	}
//
// This program serves muster.counter.add.<key>, and also the ops view, list and schema. You can run
// any number of replicas. Muster stores each change with compare-and-set, answers a repeated request
// id with the first reply, accepts triggers, and publishes an event for each revision.
//
// A handler may run several times for one request, and on a record that turns out to be outdated.
// It must therefore do no I/O, and change nothing but its record. It acts on the world through its
// [Call], whose actions are stored atomically with the record:
//
//   - [Call.Send] requests an op of this or another function.
//   - [Call.SetTimer] requests an op on the same record later.
//   - [Call.Fetch] makes an HTTP request.
//   - [Call.Effect] runs code that may do any I/O, which a hosted function cannot; see [Effect].
//   - [Call.ReplyTo] returns the outcome of a send or an effect to a [Private] op.
//
// Besides callers, [Function.Schedule], [Function.Subscribe] and [Function.Webhook] request ops, and [On]
// reacts to the changes of other records. [Read] adds a read-only op. [Upgrade] changes the record's type,
// and [Function.Expire] deletes idle records. Package fntest runs a function without a server.
//
// Records, requests and replies are structs with json tags. A request field is required unless its
// tag has omitzero or omitempty. The tag jsonschema_description sets the help of the field's flag.
// The keywords in a jsonschema tag, such as enum and maximum, are published and enforced.
package fn
