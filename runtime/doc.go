// Package runtime runs Muster's functions on NATS. A [Function] is a stateless service, described
// by a value that declares its ops (operations), their request and reply types, and the key-value
// buckets it uses. [Bus.Serve] turns a Function into a NATS micro service and adds admission
// control, strict decoding, deadlines, error replies, schemas and metrics. Functions thus contain
// no code for serving NATS requests, and reach each other only through NATS.
//
// Start with [Connect], which returns the process's [Bus] (its NATS connection), and then
// [Bus.Serve], which returns a running [Service]. A [Bucket] is this process's handle on a
// key-value bucket. A missing bucket is created, but an existing bucket is never reconfigured.
// [Store] keeps typed documents in a bucket. Programs on managed machines use [Bus.Follow] to watch
// a single key.
//
// The package guarantees the following:
//   - Every request with a reply subject gets exactly one reply before its deadline.
//   - Requests never wait for a connection. A request that cannot be served fails immediately,
//     with the reason.
//   - Untrusted input is validated before it is used in a subject, a metric label or a log line.
//
// A process that is killed cannot reply. The caller must then retry, with the same request id if
// the request must not be applied twice.
package runtime
