// Package queue distributes the messages of a JetStream stream among replicas, one replica per
// message. Start with [Durable], which maintains the shared durable consumer, and [Puller], which
// fetches as many [Message] values from it as the replica has capacity to process. [Worker] builds
// on both to run a reconcile loop over the keys of a KV bucket.
//
// A replica owns a message only as long as it keeps sending in-progress acks. Otherwise the server
// redelivers the message to any replica. After a stall (the process was stopped or suspended), a
// replica must therefore abandon each message for which [Message.Owned] is false.
package queue
