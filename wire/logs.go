package wire

// This file defines how operators read an agent's output, which its hive keeps in files.
// declare.logs relays a request to the hive, and NATS stores nothing.

// Limits of a [Logs] reply.
const (
	LogLinesDefault = 100
	LogBytesMax     = 128 << 10
)

// LogQuery is the request body of declare.logs.
type LogQuery struct {
	// Tail is the number of lines to return from the end of the log; nil means [LogLinesDefault].
	Tail *int `json:"tail,omitzero"`
	// After is the Next field of an earlier reply. It requests all output since then, instead of Tail.
	After string `json:"after,omitempty" empty:"the end of the log"`
	// Failed requests the output of the last run that exited or failed its health check.
	// The reply is empty if there has been none since the hive started.
	Failed bool `json:"failed,omitzero"`
	// ConfigHash limits Failed to the runs of one config. It is the [Config.Hash] of that config with
	// sorted keys and no whitespace, as in [AppVersion].
	ConfigHash string `json:"config_hash,omitzero"`
	// Run requests the output of the run with this [AppRun.ID], instead of the agent's. Without Tail and
	// After, it starts at the beginning. A reply then holds the next lines, and is empty at the end.
	Run string `json:"run,omitzero"`
}

// Logs is the reply to declare.logs.
type Logs struct {
	Text string `json:"text"` // invalid UTF-8 and the values of the agent's secrets are replaced
	Next string `json:"next"` // [LogQuery.After] for the output that follows; "" with Failed
	// Skipped is true if requested output is missing before Text, because it exceeded [LogBytesMax] or
	// the log was rotated.
	Skipped bool `json:"skipped,omitzero"`
}

// HiveLogs returns the subject on which a hive answers a [LogQuery] for an agent.
func HiveLogs(hive, agent string) string { return Subject(Hive, hive, "logs", agent) }

// HiveReply returns a reply subject for [HiveLogs]. Each hive has its own prefix, so that it cannot
// answer other requests.
func HiveReply(hive, id string) string { return Inbox(Functions + "." + Hive + "." + hive + "." + id) }
