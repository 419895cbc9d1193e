package runtime_test

import (
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
)

var readAssumptions = map[string]assumption{
	"LeaderReturnsTheLastMessage": lastMessage,
	"MissingMessageHasItsOwnCode": missingMessage,
	"NextMessageOfAKey":           nextMessage,
	"BindsAsAKVBucket":            bindsAsBucket,
	"LastSequenceIsNeverBehind":   lastSequence,
	"MissingStreamHasItsOwnCode":  missingStream,
	"SubjectFilterListsKeysOnly":  filterLists,
}

func lastMessage(t *testing.T, r *rawBucket, key string) {
	for i := range 50 { // the leader is never stale
		want := r.mustPublish(t, key, strconv.Itoa(i), "X-Test", strconv.Itoa(i))
		seq, header, err := r.get(t, r.stream.CachedInfo().Config.Name, `{"last_by_subj":"`+r.subject(key)+`"}`)
		if err != nil || seq != want || header.Get("X-Test") != strconv.Itoa(i) {
			t.Fatalf("got %d, %v, %v; the acknowledged sequence is %d", seq, header, err, want)
		}
	}
}

func missingMessage(t *testing.T, r *rawBucket, key string) {
	last := r.mustPublish(t, key, "1")
	for _, body := range []string{
		`{"last_by_subj":"` + r.subject("nothing") + `"}`,
		fmt.Sprintf(`{"next_by_subj":%q,"seq":%d}`, r.subject(key), last+1),
		`{"seq":1000000000}`,
	} {
		if _, _, err := r.get(t, r.stream.CachedInfo().Config.Name, body); err == nil || err.ErrorCode != 10037 {
			t.Errorf("%s got %v, want 10037", body, err)
		}
	}
}

func missingStream(t *testing.T, r *rawBucket, _ string) {
	if _, _, err := r.get(t, "KV_missing", `{"seq":1}`); err == nil || err.ErrorCode != 10059 {
		t.Errorf("got %v, want 10059", err)
	}
}

func nextMessage(t *testing.T, r *rawBucket, key string) {
	first := r.mustPublish(t, key, "1")
	r.mustPublish(t, key+"-other", "1")
	second := r.mustPublish(t, key, "2")
	for from, want := range map[uint64]uint64{first: first, first + 1: second, second: second} {
		seq, _, err := r.get(t, r.stream.CachedInfo().Config.Name, fmt.Sprintf(`{"next_by_subj":%q,"seq":%d}`, r.subject(key), from))
		if err != nil || seq != want {
			t.Errorf("the next message from %d is %d, %v; want %d", from, seq, err, want)
		}
	}
}

// The standard KV client can read Muster's buckets, although their stream config is not the
// default.
func bindsAsBucket(t *testing.T, r *rawBucket, key string) {
	c := r.stream.CachedInfo().Config
	if c.AllowDirect || c.MaxMsgsPerSubject != 256 || !c.AllowAtomicPublish || !c.AllowMsgTTL {
		t.Errorf("direct get %t, history %d, atomic batches %t, TTLs %t", c.AllowDirect, c.MaxMsgsPerSubject, c.AllowAtomicPublish, c.AllowMsgTTL)
	}
	kv := keyValue(t, r.nc, testBucket.Name)
	want := r.mustPublish(t, key, "1")
	e, err := kv.Get(within(t), key)
	if err != nil || e.Revision() != want || string(e.Value()) != "1" {
		t.Errorf("kv get: %v, %v", e, err)
	}
	for range 300 {
		r.mustPublish(t, key, "2")
	}
	natstest.Eventually(t, limit, "the history is 256 revisions", func() bool { // a consumer may begin behind the leader
		all, err := kv.History(within(t), key)
		return err == nil && len(all) == 256
	})
}

// Shared reads rely on this: the last sequence that the leader reports includes every acknowledged
// write.
func lastSequence(t *testing.T, r *rawBucket, key string) {
	for range 50 {
		seq := r.mustPublish(t, key, "1")
		info, err := r.stream.Info(within(t))
		if err != nil || info.State.LastSeq < seq {
			t.Fatalf("last sequence %d, %v; the acknowledged sequence is %d", info.State.LastSeq, err, seq)
		}
	}
}

func filterLists(t *testing.T, r *rawBucket, key string) {
	r.mustPublish(t, key, "1")
	r.mustPublish(t, "_req."+key+".id", "1")
	info, err := r.stream.Info(within(t), jetstream.WithSubjectFilter(r.subject("*")))
	if err != nil {
		t.Fatal(err)
	}
	var listed []string
	for subject := range info.State.Subjects {
		listed = append(listed, subject)
	}
	if !slices.Contains(listed, r.subject(key)) || slices.Contains(listed, r.subject("_req."+key+".id")) {
		t.Errorf("the filter lists %q", listed)
	}
}
