// Package link manages a process's connection to NATS. Start with [Link], which can be created
// before a server is reachable and reconnects indefinitely. It logs connection changes, and
// remembers permission errors so that callers can explain a failed request. [Requester] sends
// requests whose replies are handled by callbacks. [Poller] runs a caller's poll function
// periodically and keeps its latest result, such as whether a stream exists.
package link
