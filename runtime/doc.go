// Package runtime runs Muster's functions on NATS. A [Function] is a value that declares a
// function's ops, their request and reply types, and the key-value buckets it uses. [Bus.Serve]
// turns a Function into a NATS micro service and adds admission control, strict decoding, deadlines,
// error replies, schemas and metrics. Functions thus contain no code for serving NATS requests, and
// reach each other only through NATS.
//
// Start with [Connect], which returns the process's [Bus] (its NATS connection), and then
// [Bus.Serve], which returns a running [Service]. A [Bucket] is this process's handle on a key-value
// bucket. A missing bucket is created, but an existing bucket is never reconfigured. [Store] keeps
// typed documents in a bucket. Hives and sleds use [Bus.Follow] to watch a single key.
//
// The package guarantees the following:
//   - While the process is connected to NATS, every request that it receives with a reply subject
//     gets exactly one reply before its deadline.
//   - A handler never waits for NATS to reconnect. A request that needs the connection while it
//     is down fails immediately, with an error that gives the reason.
//   - Untrusted input is validated before it is used in a subject, a metric label or a log line.
//
// A process that is killed cannot reply. The caller must then retry. If the request must not be
// applied twice, each attempt must carry the same Muster-Request-Id header.
package runtime
