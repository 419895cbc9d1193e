package wire

import "time"

// Revision is one stored value of a key in a JetStream key-value bucket, or a delete marker for
// that key. After a delete marker the key is absent, but the next compare-and-set write must still
// expect the marker's revision number.
type Revision struct {
	Key      string
	Revision uint64 // sequence number in the bucket's stream; 0 if nothing is stored for the key
	Value    []byte
	Header   map[string][]string
	Time     time.Time // when it was stored, by the NATS server's clock
	Marker   bool      // true for a delete marker: the key was deleted, was purged or has expired
	Purge    bool      // true for a delete marker that also removed the key's earlier revisions
}

// Absent reports whether the key has no value: nothing is stored, or r is a delete marker.
func (r Revision) Absent() bool { return r.Revision == 0 || r.Marker }

// First returns the first value of the named header, or "" if there is none.
func (r Revision) First(name string) string { return firstValue(r.Header, name) }

// Removal reports whether r is a delete marker that Muster wrote for a request to remove the object
// under the key, such as declare.remove. Such a marker carries CloudEvents headers; one written by
// hand, as with `nats kv del`, does not.
func (r Revision) Removal() bool { return r.Marker && !r.Purge && r.First(HeaderCEType) != "" }

// MarkerOf derives [Revision.Marker] and [Revision.Purge] from the headers of a bucket message. An
// expiry counts as a purge.
func MarkerOf(header map[string][]string) (marker, purge bool) {
	switch firstValue(header, HeaderKVOperation) {
	case KVDelete:
		return true, false
	case KVPurge:
		return true, true
	}
	expired := firstValue(header, HeaderMarker) != ""
	return expired, expired
}

func firstValue(header map[string][]string, name string) string {
	if v := header[name]; len(v) > 0 {
		return v[0]
	}
	return ""
}
