// Package server interprets replies from nats-server. It sends no requests itself.
//
// [RejectionOf] classifies JetStream errors, and [TooOld] checks the server's version. [Tip]
// detects a stream that was recreated or truncated, and [SoleUntil] determines for how long after
// its reply a stream's leader cannot have been replaced. The remaining types mirror the parts of
// the JetStream and system APIs that Muster uses.
package server
