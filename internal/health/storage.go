package health

import (
	"fmt"
	"maps"
	"slices"

	"github.com/nats-io/nats.go/jetstream"
)

// Values of Quota.Scope. Any other value is the name of a stream that has its own size limit.
const (
	ScopeServer  = "server"  // a NATS server's max_file_store
	ScopeAccount = "account" // the NATS account's limit; tiered limits have scopes such as "account-R3"
)

// warnFraction is the used fraction of a quota at which operators are warned. The Prometheus alert
// rules use the same threshold.
const warnFraction = 0.8

// Quota is a storage limit at which JetStream rejects writes, with its current usage. Both are in
// bytes.
type Quota struct {
	Scope string `json:"scope"`
	Used  int64  `json:"used"`
	Limit int64  `json:"limit"` // 0 if unknown
}

// Share returns the used fraction of the limit, or 0 if the limit is unknown.
func (q Quota) Share() float64 {
	if q.Limit <= 0 {
		return 0
	}
	return float64(q.Used) / float64(q.Limit)
}

// NearlyFull reports whether usage is high enough that an operator should free space or raise the
// limit.
func (q Quota) NearlyFull() bool { return q.Share() >= warnFraction }

// Quotas returns the stream, account and server limits that apply to the given streams. The server
// quota shows the usage of the fullest server. account is nil if the NATS user may not read the
// account info, and maxFileStore is 0 if unknown. Quotas returns nil if it is unknown which servers
// hold one of the streams, because a partial sum would understate the usage.
func Quotas(streams []Stream, account *jetstream.AccountInfo, maxFileStore int64) []Quota {
	if len(streams) == 0 || slices.ContainsFunc(streams, func(s Stream) bool { return len(s.copies()) == 0 }) {
		return nil
	}
	var quotas []Quota
	var total int64
	// byServer sums the bytes on each server. tiers is the set of replication factors in use.
	byServer, tiers := map[string]int64{}, map[int]bool{}
	for _, s := range streams {
		for _, p := range s.copies() {
			byServer[p.Name] += s.Bytes // server p holds one copy of this size
			total += s.Bytes
		}
		tiers[len(s.copies())] = true
		if s.MaxBytes > 0 && !s.Evicts { // a stream that evicts old messages does not reject writes
			quotas = append(quotas, Quota{s.Name, s.Bytes, s.MaxBytes})
		}
	}
	maxServerBytes := slices.Max(slices.Collect(maps.Values(byServer)))
	if account != nil {
		// Add the account's other streams, assuming that they are spread evenly across the servers.
		maxServerBytes += max(int64(account.Store)-total, 0) / int64(len(byServer))
		for _, copies := range slices.Sorted(maps.Keys(tiers)) {
			if q := AccountQuota(account, copies); q.Limit > 0 && !slices.Contains(quotas, q) {
				quotas = append(quotas, q)
			}
		}
	}
	return append(quotas, Quota{ScopeServer, maxServerBytes, maxFileStore})
}

// AccountQuota returns the account's quota for streams with the given number of copies. Usage and
// limit both count the bytes of every copy.
func AccountQuota(account *jetstream.AccountInfo, copies int) Quota {
	name := fmt.Sprint("R", copies)
	if tier, ok := account.Tiers[name]; ok { // NATS states a tier's limit per copy
		return Quota{ScopeAccount + "-" + name, int64(tier.Store), max(tier.Limits.MaxStore, 0) * int64(copies)}
	}
	return Quota{ScopeAccount, int64(account.Store), max(account.Limits.MaxStore, 0)}
}
