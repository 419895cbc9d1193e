package wire

import "time"

// This file defines the replies of the registry's ops for dead letters.

// DeadLetters is the reply to registry.letters.
type DeadLetters struct {
	Letters []DeadLetterLine `json:"letters"` // oldest first
	Next    string           `json:"next"`    // [Page.After] for the next page; "" on the last page
}

// DeadLetterLine describes a dead letter without its contents.
type DeadLetterLine struct {
	Number     uint64    `json:"number"` // its sequence in [StreamDead]
	Time       time.Time `json:"time"`
	Subject    string    `json:"subject"`
	Code       string    `json:"code"` // the [Code] of the trigger's failure
	Deliveries int       `json:"deliveries"`
}

// DeadLetter is the reply to registry.letter, which masks secret values in Header and Data.
type DeadLetter struct {
	DeadLetterLine
	Header map[string][]string `json:"header"` // the trigger's headers, and the reason for its failure
	Data   string              `json:"data"`
}

// DeadLetterRemoved is the reply to registry.replay and registry.discard.
type DeadLetterRemoved struct {
	Number  uint64 `json:"number"`
	Changed bool   `json:"changed"`           // false if the dead letter was already gone
	Trigger string `json:"trigger,omitempty"` // the subject on which it was replayed
}
