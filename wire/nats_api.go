package wire

import "strings"

// This file builds the subjects of the NATS server's own APIs, mostly JetStream's. Muster uses them
// to send requests directly, and to generate the permissions of NATS users.

const jetStreamAPI = "$JS.API."

// APIStreamNames is the JetStream API subject that lists streams, optionally only those that store a
// given subject.
const APIStreamNames = jetStreamAPI + "STREAM.NAMES"

// APIInfo is the JetStream API subject that returns the limits and usage of the caller's account.
const APIInfo = jetStreamAPI + "INFO"

// APIUserInfo is the subject on which the NATS server returns the caller's identity and permissions.
// It is available in every account.
const APIUserInfo = "$SYS.REQ.USER.INFO"

// APIStreamInfo returns the JetStream API subject that returns a stream's config and state.
func APIStreamInfo(stream string) string { return jetStreamAPI + "STREAM.INFO." + stream }

// APIStreamCreate returns the JetStream API subject that creates a stream.
func APIStreamCreate(stream string) string { return jetStreamAPI + "STREAM.CREATE." + stream }

// APILeaderStepDown returns the JetStream API subject that makes a stream elect a new leader.
func APILeaderStepDown(stream string) string {
	return jetStreamAPI + "STREAM.LEADER.STEPDOWN." + stream
}

// APIMessageGet returns the JetStream API subject that reads a message from a stream's leader.
func APIMessageGet(stream string) string { return jetStreamAPI + "STREAM.MSG.GET." + stream }

// APIMessageDelete returns the JetStream API subject that deletes a message from a stream.
func APIMessageDelete(stream string) string { return jetStreamAPI + "STREAM.MSG.DELETE." + stream }

// APIPurge returns the JetStream API subject that removes messages from a stream.
func APIPurge(stream string) string { return jetStreamAPI + "STREAM.PURGE." + stream }

// APIStreamUpdate returns the subject that changes a stream's configuration.
func APIStreamUpdate(stream string) string { return jetStreamAPI + "STREAM.UPDATE." + stream }

// APIDirectGet returns the JetStream API subject that reads a message from any server that has a
// copy of the stream. The result may be out of date.
func APIDirectGet(stream string) string { return jetStreamAPI + "DIRECT.GET." + stream }

// StreamDeleted returns the subject of the advisory that JetStream publishes when a stream is deleted.
func StreamDeleted(stream string) string { return "$JS.EVENT.ADVISORY.STREAM.DELETED." + stream }

// APIConsumerCreate returns the JetStream API subject that creates a named consumer. A non-empty
// filter becomes part of the subject, and the server rejects a request whose body has a different
// filter. Permission to publish to this subject therefore grants access only to the filtered messages.
func APIConsumerCreate(stream, name, filter string) string {
	s := jetStreamAPI + "CONSUMER.CREATE." + stream + "." + name
	if filter != "" {
		s += "." + filter
	}
	return s
}

// APIDurableCreate returns the JetStream API subject on which older NATS clients create a durable
// consumer.
func APIDurableCreate(stream, name string) string {
	return jetStreamAPI + "CONSUMER.DURABLE.CREATE." + stream + "." + name
}

// IsAPIConsumerCreate reports whether subject has the form that [APIConsumerCreate] returns.
func IsAPIConsumerCreate(subject string) bool {
	return strings.HasPrefix(subject, jetStreamAPI+"CONSUMER.CREATE.")
}

// APIConsumerInfo returns the JetStream API subject that returns a consumer's config and state.
func APIConsumerInfo(stream, name string) string {
	return jetStreamAPI + "CONSUMER.INFO." + stream + "." + name
}

// APIConsumerDelete returns the JetStream API subject that deletes a consumer.
func APIConsumerDelete(stream, name string) string {
	return jetStreamAPI + "CONSUMER.DELETE." + stream + "." + name
}

// APIConsumerNext returns the JetStream API subject that pulls messages from a consumer.
func APIConsumerNext(stream, name string) string {
	return jetStreamAPI + "CONSUMER.MSG.NEXT." + stream + "." + name
}

// AckSubjects returns the wildcard subject that matches all acknowledgements to a consumer.
func AckSubjects(stream, name string) string { return "$JS.ACK." + stream + "." + name + ".>" }
