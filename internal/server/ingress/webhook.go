package ingress

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// This file accepts the signed deliveries of webhooks, in GitHub's scheme and in that of
// https://www.standardwebhooks.com.

// The headers of the two schemes, in the spelling of net/http.
const (
	gitHubSignature, gitHubID, gitHubEvent       = "X-Hub-Signature-256", "X-Github-Delivery", "X-Github-Event"
	standardSignature, standardID, standardStamp = "Webhook-Signature", "Webhook-Id", "Webhook-Timestamp"
)

// clockTolerance is how far the timestamp of a Standard Webhook may be from the present.
const clockTolerance = 5 * time.Minute

func isSigned(h http.Header) bool { return h[gitHubSignature] != nil || h[standardSignature] != nil }

// deliver stores a delivery as a trigger, if it is signed with its op's secret.
func (g *Ingress) deliver(x *exchange) (_ int, _ []byte, err error) {
	d, err := g.definitions.get(x.Context(), x.function)
	if err != nil && !isNotFound(err) {
		return 0, nil, err
	} else if err != nil || d.ops[x.op].WebhookSecret == "" || x.key == "" {
		return 0, nil, refuse(unauthenticated, "this path is not that of a webhook; check it, and that the function has been started")
	} else if x.Method != http.MethodPost {
		return 0, nil, wrongMethod("a webhook", http.MethodPost)
	}
	op := d.ops[x.op]
	if x.body, err = readBody(x.Request); err != nil {
		return 0, nil, err
	}
	secrets, err := g.secrets.get(x.Context(), op.WebhookSecret)
	if err != nil && wire.AsError(err).Code == wire.SecretNotFound {
		return 0, nil, wire.Errorf(wire.Unavailable, "the webhook's secret is missing or unreadable; run: muster secret set %s", op.WebhookSecret)
	} else if err != nil {
		return 0, nil, err
	}
	if x.id, err = verify(x.Header, x.body, secrets, time.Now()); err != nil {
		return 0, nil, err
	}
	if x.isRead = true; bytes.HasPrefix(x.body, []byte("payload=")) {
		return 0, nil, wire.Invalid("", "the body is a form; set the webhook's content type to %s", wire.ContentTypeJSON)
	} else if x.Header.Get(gitHubEvent) == "ping" { // GitHub tests a new webhook
		return http.StatusOK, []byte("{}"), nil
	}
	return g.enqueue(x, op, "/webhook", func(m *nats.Msg) (*nats.Msg, error) {
		ctx, cancel := context.WithTimeout(context.Background(), replyTimeout)
		defer cancel()
		return g.bus.Account().Link().Requests.Request(ctx, m)
	})
}

// verify checks that a delivery is signed with one of secrets, and returns its request id.
func verify(h http.Header, body []byte, secrets [][]byte, now time.Time) (id string, err error) {
	idHeader, prefix, isStandard := gitHubID, "", h[standardSignature] != nil
	var signatures [][]byte
	if isStandard {
		idHeader, prefix = standardID, h.Get(standardID)+"."+h.Get(standardStamp)+"."
		for field := range strings.FieldsSeq(strings.Join(h[standardSignature], " ")) {
			signatures = append(signatures, decodeAfter("v1,", field, base64.StdEncoding.DecodeString))
		}
	} else {
		signatures = append(signatures, decodeAfter("sha256=", h.Get(gitHubSignature), hex.DecodeString))
	}
	if !slices.ContainsFunc(hmacKeys(secrets, isStandard), func(key []byte) bool {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(prefix))
		mac.Write(body)
		want := mac.Sum(nil)
		return slices.ContainsFunc(signatures, func(got []byte) bool { return hmac.Equal(got, want) })
	}) {
		return "", refuse(unauthenticated, "the signature does not match; give the sender and muster secret set the same secret")
	}
	if seconds, err := strconv.ParseInt(h.Get(standardStamp), 10, 64); isStandard && (err != nil || now.Sub(time.Unix(seconds, 0)).Abs() > clockTolerance) {
		return "", refuse(unauthenticated, "%s must be within %v of the present, in Unix seconds; check both clocks", standardStamp, clockTolerance)
	}
	if id, err = requestID(h, idHeader); id == "" && err == nil {
		err = wire.Invalid(idHeader, "the header %s is required, so that a repeated delivery counts once", idHeader)
	}
	return id, err
}

// decodeAfter decodes what follows prefix in text. It returns nil if text has another form.
func decodeAfter(prefix, text string, decode func(string) ([]byte, error)) []byte {
	encoded, hasPrefix := strings.CutPrefix(text, prefix)
	if decoded, err := decode(encoded); hasPrefix && err == nil {
		return decoded
	}
	return nil
}

// hmacKeys returns the keys that the values of a secret can stand for. It drops the line break that echo
// adds. Standard Webhooks writes a key in base64, with an optional prefix.
func hmacKeys(secrets [][]byte, isStandard bool) (keys [][]byte) {
	for _, secret := range secrets {
		text := strings.TrimRight(string(secret), "\r\n")
		if keys = append(keys, []byte(text)); isStandard {
			keys = append(keys, decodeAfter("", strings.TrimPrefix(text, "whsec_"), base64.StdEncoding.DecodeString))
		}
	}
	return slices.DeleteFunc(keys, func(key []byte) bool { return len(key) == 0 }) // anyone could sign with it
}
