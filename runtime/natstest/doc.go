// Package natstest runs real NATS servers for tests and injects faults into them.
//
// Begin with [Start], which runs one server inside the test process, with JetStream storing its
// data in a temporary directory. The other entry points are:
//
//   - [Connect] returns a client connection.
//   - [Eventually] polls until a condition holds.
//   - [FakeTime] runs a single-server test on a fake clock and an in-memory network, which makes the
//     test fast and independent of the machine's load.
//   - [Reserve] allocates an address for a server that the test starts later.
//   - [StartConfig] runs a server from a nats-server configuration file.
//   - [StartCluster] runs several servers that are connected by routes.
//   - [StartRelease] runs another release of nats-server as a child process.
//   - [StartProxy] puts a proxy in front of a server, to cut connections or to delay or drop
//     messages.
//
// Servers and proxies listen only on 127.0.0.1, use ports that no other test holds, and are shut
// down when the test ends. Helpers fail the test instead of returning errors. They may be called
// from any goroutine. A helper that fails outside the test's goroutine marks the test as failed,
// but stops only the goroutine that called it.
//
// # Environment variables
//
// By default, [Start] runs a single server of the nats-server version that is compiled into the
// test binary. Two variables run the same tests against other setups:
//
//   - NATSTEST_SERVERS=3 makes [Start] and [Reserve] return a cluster of three servers.
//   - NATSTEST_RELEASE=2.14 makes [Start], [StartOne] and [Reserve] use that release for single
//     servers. See [StartRelease].
//
// # Limitations
//
// An in-process server cannot crash. [Node.Stop] closes files cleanly and transfers Raft
// leadership, and a killed process does neither. Stopping a server also never loses writes that
// were acknowledged but not yet synced to disk. To simulate that loss, take a snapshot of the
// server's data with [Node.Keep] and restore it later.
package natstest
