// Package link manages a process's connection to NATS. Start with [Link], which can be created
// before a server is reachable, reconnects indefinitely, and records connection changes and
// permission errors. [Requester] sends requests whose replies are handled by callbacks. [Tended]
// polls the state of a server-side resource, such as a stream.
package link
