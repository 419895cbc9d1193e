// Package server interprets replies from nats-server. It sends no requests itself.
//
// [RejectionOf] classifies JetStream errors, and [TooOld] checks the server's version. [Tip]
// detects a stream that was recreated or truncated, and [SoleUntil] determines how long a stream
// leader's replies can be trusted. The remaining types mirror the parts of the JetStream and system
// APIs that Muster uses.
package server
