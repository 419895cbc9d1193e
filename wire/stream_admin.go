package wire

// APIStreamUpdate returns the JetStream API subject that changes a stream's configuration.
func APIStreamUpdate(stream string) string { return jetStreamAPI + "STREAM.UPDATE." + stream }

// APIStreamDelete returns the JetStream API subject that deletes a stream.
func APIStreamDelete(stream string) string { return jetStreamAPI + "STREAM.DELETE." + stream }
