package health

import (
	"fmt"
	"maps"
	"slices"

	"github.com/nats-io/nats.go/jetstream"
)

// Scopes of a quota. Any other scope is the name of a stream with a limit of its own.
const (
	ScopeServer  = "server"  // max_file_store
	ScopeAccount = "account" // a tiered account has "account-R3" and so on
)

// warnAt is the share of a quota from which it needs attention. The alert rules use the same.
const warnAt = 0.8

// Quota is a storage limit at which JetStream refuses writes, in bytes.
type Quota struct {
	Scope string `json:"scope"`
	Used  int64  `json:"used"`
	Limit int64  `json:"limit"` // 0 if unknown
}

// Share is the used fraction of the limit, or 0 if the limit is unknown.
func (q Quota) Share() float64 {
	if q.Limit <= 0 {
		return 0
	}
	return float64(q.Used) / float64(q.Limit)
}

// NearlyFull reports whether an operator should make room.
func (q Quota) NearlyFull() bool { return q.Share() >= warnAt }

// Quotas lists the limits that apply to the streams. account is nil if this user may not read it,
// and maxFileStore is 0 if unknown. It returns nothing unless every stream answered, because a
// partial sum would understate the usage.
func Quotas(streams []Stream, account *jetstream.AccountInfo, maxFileStore int64) []Quota {
	if len(streams) == 0 || slices.ContainsFunc(streams, func(s Stream) bool { return len(s.copies()) == 0 }) {
		return nil
	}
	var quotas []Quota
	var total int64
	byServer, tiers := map[string]int64{}, map[int]bool{}
	for _, s := range streams {
		for _, p := range s.copies() {
			byServer[p.Name] += s.Bytes
			total += s.Bytes
		}
		tiers[len(s.copies())] = true
		if s.MaxBytes > 0 && !s.Evicts {
			quotas = append(quotas, Quota{s.Name, s.Bytes, s.MaxBytes})
		}
	}
	fullest := slices.Max(slices.Collect(maps.Values(byServer)))
	if account != nil {
		// The account's other streams are assumed to be spread evenly.
		fullest += max(int64(account.Store)-total, 0) / int64(len(byServer))
		for _, copies := range slices.Sorted(maps.Keys(tiers)) {
			if q := AccountQuota(account, copies); q.Limit > 0 && !slices.Contains(quotas, q) {
				quotas = append(quotas, q)
			}
		}
	}
	return append(quotas, Quota{ScopeServer, fullest, maxFileStore})
}

// AccountQuota is the account's limit for streams with that many copies. Every copy counts.
func AccountQuota(account *jetstream.AccountInfo, copies int) Quota {
	name := fmt.Sprint("R", copies)
	if tier, ok := account.Tiers[name]; ok { // a tier's limit is for one copy
		return Quota{ScopeAccount + "-" + name, int64(tier.Store), max(tier.Limits.MaxStore, 0) * int64(copies)}
	}
	return Quota{ScopeAccount, int64(account.Store), max(account.Limits.MaxStore, 0)}
}
