// Package wire defines Muster's protocol: subjects, bucket and stream names, headers, error codes,
// and the JSON bodies of requests, replies and stored values. It imports only the standard library,
// and its functions only parse, validate and format. To send requests from Go, use package
// muster/client, which takes and returns these types.
//
// # Requests
//
// Each of Muster's functions is a NATS micro service. To call one of its ops, send a JSON request to
// the subject muster.<function>.<op>, followed by the names that the op acts on; see [Subject].
// These comments refer to an op as "<function>.<op>". For example, this is a call of declare.set:
//
//	nats req muster.declare.set.h1.web '{"state":"up"}'
//
// A failed request is answered with an [ErrorBody]. Branch on its [Code], never on its message. To
// make retries safe, send a [HeaderRequestID]. To send a request as a trigger, publish it as a
// CloudEvent to its [TriggerSubject].
//
// # Functions
//
// Start with these types:
//
//   - declare stores what each hive should run: [Set], [Declaration] and [HiveStatus].
//   - rollout changes many hives in steps: [RolloutStart] and [RolloutStatus].
//   - app keeps an agent on the hives that a selector matches: [AppApply] and [AppStatus].
//   - file and secret store what configs refer to: [FileBegin], [FileStatus] and [SecretLine].
//   - resolve provides service discovery: [Source], [Register] and [Answer].
//   - join adds racks to the fleet: [JoinRequest] and [RackStatus].
//   - registry keeps track of custom functions: [CustomFunction].
//
// # Storage
//
// All state is in JetStream key-value buckets, such as [BucketWanted]. Revision numbers increase but
// are not consecutive, because all keys of a bucket share one counter. Each revision of a
// declaration, rack or service is also published as a CloudEvent in the stream [StreamEvents].
//
// The repository's docs/concepts.md defines the terms, and docs/contract.md specifies each op in full.
package wire
