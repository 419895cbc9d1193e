package quorum

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"muster/wire"
)

// A Configuration describes a rack's trust quorum in one epoch. A Configuration is not
// confidential: it holds shares only as digests, and secrets only encrypted. Its JSON form is
//
//	{"rack_id":"9bb7…","epoch":1,"coordinator":{…},"members":[[{…},"650973…"],…],
//	 "threshold":2,"encrypted_rack_secrets":null}
//
// where each member is a pair of its baseboard and the digest of its share.
//
// Decoding checks only the JSON structure, so call Validate before using a decoded configuration.
// Rejecting unknown or duplicate top-level fields is the job of the caller's decoder.
type Configuration struct {
	// RackID is the rack's UUID.
	RackID string `json:"rack_id"`
	// Epoch numbers the configuration, from 1 to 2^63 - 1. A rack's epochs only increase.
	Epoch uint64 `json:"epoch"`
	// Coordinator is the member that generated and distributed the shares.
	Coordinator wire.Baseboard `json:"coordinator"`
	// Members lists 3 to 32 distinct sleds, sorted by part number and then serial number.
	Members []Member `json:"members"`
	// Threshold is the number of shares needed to recover the secret. It must be the majority that
	// the function [Threshold] returns for len(Members).
	Threshold int `json:"threshold"`
	// EncryptedRackSecrets holds the secrets of earlier committed epochs, encrypted under this
	// epoch's secret. It is nil if there are none.
	EncryptedRackSecrets *EncryptedRackSecrets `json:"encrypted_rack_secrets" jsonschema:"nullable"`
}

// Validate checks c and reports all rule violations in one error; [Violations] lists them. Each
// violation names its field by JSON path, such as "members[3][0].serial_number".
func (c Configuration) Validate() error {
	var violations ruleErrors
	violations.addAll(CheckRackID("rack_id", c.RackID))
	violations.addAll(CheckEpoch("epoch", c.Epoch))
	violations.addAll(CheckSize("members", len(c.Members)))
	boards := c.Baseboards()
	violations.addAll(checkNames(boards, func(i int) string { return fmt.Sprintf("members[%d][0]", i) }))
	if !slices.IsSortedFunc(boards, wire.Baseboard.Compare) {
		violations.add(RuleMemberOrder, "members", "must be sorted by part number, then serial number")
	}
	if !slices.Contains(boards, c.Coordinator) {
		violations.add(RuleCoordinatorIsMember, "coordinator", "is not among the members")
	}
	violations.addAll(CheckThreshold("threshold", c.Threshold, len(c.Members)))
	if c.EncryptedRackSecrets != nil {
		violations.addAll(c.EncryptedRackSecrets.validate("encrypted_rack_secrets"))
	}
	return violations.err()
}

// Baseboards returns the members' baseboards, in the order of c.Members.
func (c Configuration) Baseboards() []wire.Baseboard {
	boards := make([]wire.Baseboard, len(c.Members))
	for i, m := range c.Members {
		boards[i] = m.Baseboard
	}
	return boards
}

// ShareDigest returns the digest of a member's key share. The bool is false if the sled is not a
// member.
func (c Configuration) ShareDigest(member wire.Baseboard) (Digest, bool) {
	for _, m := range c.Members {
		if m.Baseboard == member {
			return m.ShareDigest, true
		}
	}
	return Digest{}, false
}

// Equal reports whether all fields of c and other are equal. A rack must never have two unequal
// configurations for the same epoch.
func (c Configuration) Equal(other Configuration) bool {
	return c.RackID == other.RackID &&
		c.Epoch == other.Epoch &&
		c.Coordinator == other.Coordinator &&
		slices.Equal(c.Members, other.Members) &&
		c.Threshold == other.Threshold &&
		c.EncryptedRackSecrets.equal(other.EncryptedRackSecrets)
}

// Canonical returns the canonical encoding of a valid configuration: compact JSON with the fields
// in declaration order and hex digits in lower case. Two configurations have the same encoding if
// and only if they are Equal.
func (c Configuration) Canonical() []byte {
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(c); err != nil {
		panic(fmt.Sprintf("encode configuration: %v", err)) // every field type encodes without error
	}
	return bytes.TrimSuffix(buf.Bytes(), []byte("\n"))
}

// Digest returns a hash that identifies the whole configuration: the SHA3-256 of a domain
// separation prefix followed by the canonical encoding.
func (c Configuration) Digest() Digest {
	h := newDomainHash("configuration")
	h.Write(c.Canonical())
	return Digest(h.Sum(nil))
}
