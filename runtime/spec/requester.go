package spec

import (
	"encoding/base64"
	"strings"

	"github.com/go-json-experiment/json"

	"muster/internal/custom"
	"muster/wire"
)

// This file determines which NATS user sent a request. Muster records that user as the author of a
// change.

// maxRequesterLen is the length in bytes to which a requester's name is truncated.
const maxRequesterLen = 256

// requesterCache maps recent values of the header that [SenderOf] reads to its results. All requests
// from one connection have the same header, so this avoids most JSON decoding.
var requesterCache Recent[string]

// Author returns the name to record as the author of the request, or "" if there is none. A name that
// the sender may have chosen begins with [wire.ByUnverified].
func (in *Inbound) Author() string {
	if in.By != "" {
		return in.By
	}
	if caller := in.Caller(); caller != "" {
		return caller
	} else if sender := SenderOf(in.Header); sender != "" {
		return wire.ByUnverified + sender
	}
	// The store combines only changes by the same author into one write, so these names also keep a
	// rollout's changes separate from all others.
	if name := in.First(wire.HeaderRollout); name != "" && wire.ValidName(name) {
		return wire.ByRollout + name
	} else if name := in.First(wire.HeaderApp); name != "" && wire.ValidName(name) {
		return wire.ByApp + name
	} else if name := in.First(wire.HeaderFunction); name != "" && wire.ValidName(name) {
		return wire.ByTrigger + custom.Source(name)
	}
	if rest, isAdmin := strings.CutPrefix(in.Reply, adminInbox); isAdmin {
		if name, _, _ := strings.Cut(rest, "."); wire.ValidName(name) {
			return wire.ByUnverified + "admin." + name
		}
	}
	return ""
}

// Caller returns the NATS user that sent the request, or "" unless NATS vouches for it. The server
// sets the header when a request crosses between accounts. It then also replaces the reply subject with
// one that no client may use.
func (in *Inbound) Caller() string {
	if !strings.HasPrefix(in.Reply, importedReply) {
		return ""
	}
	return SenderOf(in.Header)
}

// Prefixes of reply subjects.
var (
	importedReply = strings.TrimSuffix(custom.ImportedReplies, ">")
	adminInbox    = wire.Inbox(wire.Functions + ".admin.")
)

// SenderOf returns the sender of a request, according to the header [wire.HeaderRequestInfo]: the
// NATS user's name, or its public key if it authenticates with a key or a JWT. It returns "" if the
// header is missing or malformed.
//
// The NATS server sets that header only on requests that cross between accounts. If Muster shares
// an account with its callers, they can forge it.
func SenderOf(header map[string][]string) string {
	values := header[wire.HeaderRequestInfo]
	if len(values) == 0 {
		return ""
	}
	info := []byte(values[0])
	if requester, ok := requesterCache.Get(info); ok {
		return requester
	}
	var sender struct {
		User string `json:"user"`
		JWT  string `json:"jwt"`
	}
	requester := ""
	if json.Unmarshal(info, &sender) == nil {
		requester = sender.User
		if sender.JWT != "" { // With a JWT, the client chooses User freely, so it cannot be trusted.
			requester = jwtSubject(sender.JWT)
		}
	}
	// Truncating may split a character, so remove invalid UTF-8 afterwards.
	requester = strings.ToValidUTF8(requester[:min(len(requester), maxRequesterLen)], "")
	requesterCache.Put(info, requester)
	return requester
}

// jwtSubject returns the "sub" claim of a JWT, which is the user's public key, or "" if the token
// is malformed. It does not verify the signature, because the NATS server already has.
func jwtSubject(token string) string {
	_, rest, _ := strings.Cut(token, ".")
	claims, _, _ := strings.Cut(rest, ".")
	var c struct {
		Subject string `json:"sub"`
	}
	if b, err := base64.RawURLEncoding.DecodeString(claims); err != nil || json.Unmarshal(b, &c) != nil {
		return ""
	}
	return c.Subject
}
