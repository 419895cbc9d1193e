// Package pulse is a stall detector. A stall is a period in which this process or its NATS server
// does not run, for example because of SIGSTOP or a suspended machine. Requests that were buffered
// during a stall look new afterwards, although their callers may have timed out.
//
// Start with [StallDetector], whose Sent method estimates the earliest time at which a received
// message was sent. The package also has two clocks: [Uptime] keeps running during stalls and
// machine suspension, and [StallDetector.Awake] pauses during stalls of this process.
package pulse
