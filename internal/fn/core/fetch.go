package core

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"muster/internal/custom"
	"muster/internal/fn/protocol"
	"muster/wire"
)

// This file defines fetch, the effect that Muster carries out for a function.

// EffectFetch is the name of that effect. No user's name has an underscore.
const EffectFetch = "http_fetch"

// MaxFetchWait is how long a fetch may wait for its turn on the node, besides its own time limit. It then fails
// with a retryable error, so that the function's status shows the cause.
const MaxFetchWait = 5 * time.Second

// Fetcher makes one attempt at a request that [Function.CheckFetch] accepts. id is the same in every attempt.
type Fetcher func(ctx context.Context, id string, request wire.Fetch) (wire.FetchResponse, error)

// AddOrigins declares origins that f fetches from.
func (f *Function) AddOrigins(origins []string) {
	for _, origin := range origins {
		f.check("origins", custom.CheckOrigin(origin))
	}
	if f.origins = append(f.origins, origins...); f.Effects[EffectFetch] == nil {
		addEffect(f, EffectFetch, EffectTimeout, f.fetch)
	}
}

// AddSecrets declares secrets that f puts in the headers of its fetches.
func (f *Function) AddSecrets(names []string) {
	for _, name := range names {
		f.check("secrets", wire.CheckName("a secret's name", name))
	}
	f.secrets = append(f.secrets, names...)
}

// Needs returns all that f must be granted to be hosted.
func (f *Function) Needs() wire.FunctionGrants {
	set := func(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }
	g := f.Grants()
	return wire.FunctionGrants{Sends: g.Sends, Events: g.Events, Subjects: g.Sources, Origins: set(f.origins), Secrets: set(f.secrets)}
}

var (
	methods = []string{"", "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"}
	// ownHeaders decide where a request goes, or how the bytes of it or its response are read.
	ownHeaders = strings.Fields("host connection content-length transfer-encoding upgrade te trailer expect accept-encoding range")
)

// CheckFetch returns an error if a request is malformed, or needs what f has not declared.
func (f *Function) CheckFetch(request wire.Fetch) error {
	origin, err := custom.OriginOf(request.URL)
	switch {
	case err != nil:
		return err
	case !slices.Contains(f.origins, origin):
		return fmt.Errorf("the function has not declared the origin %s", origin)
	case !slices.Contains(methods, request.Method):
		return fmt.Errorf("the method must be one of%s", strings.Join(methods, " "))
	case request.Body != "" && request.JSON != nil:
		return errors.New("it has both body and json")
	}
	values := map[string]string{}
	maps.Copy(values, request.Headers)
	for name, secret := range request.Secrets {
		if values[name] += secret.Prefix; !slices.Contains(f.secrets, secret.Name) {
			return fmt.Errorf("the function has not declared the secret %.80q", secret.Name)
		}
	}
	for name, value := range values {
		if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) || slices.Contains(ownHeaders, strings.ToLower(name)) {
			return fmt.Errorf("the header %.80q is malformed, or is one that Muster sets", name)
		}
	}
	return nil
}

// Fetch adds a message for a fetch. request is a [wire.Fetch], or its JSON. replyTo may be nil.
func (c *Call) Fetch(request any, replyTo *ReplyTo) {
	effect := c.function.Effects[EffectFetch]
	if effect == nil {
		c.mistake("cannot fetch: the function has declared no origin")
		return
	}
	data := c.encode("fetch", request, func(body []byte) error {
		var decoded wire.Fetch
		if err := effect.Check(body); err != nil {
			return err
		} else if err := errors.Join(unmarshalUnlessEmpty(body, &decoded), c.function.CheckFetch(decoded)); err != nil {
			return wire.Invalid("", "%v", err)
		}
		return nil
	})
	c.note(protocol.Action{Do: protocol.DoFetch, Body: data}, replyTo)
	c.queueEffect(EffectFetch, data, replyTo)
}

// fetchRefused is the code of a fetch whose response is final, and no success.
const fetchRefused wire.Code = "FetchRefused"

// refusedResponse is the cause of that error.
type refusedResponse struct{ wire.FetchResponse }

func (r refusedResponse) Error() string { return fmt.Sprint("the status is ", r.Status) }

// fetch makes one attempt. Only a response with a status from 200 to 299 is a result.
func (f *Function) fetch(ctx context.Context, id, _ string, request wire.Fetch) (response wire.FetchResponse, err error) {
	if err := f.CheckFetch(request); err != nil { // another build has queued it
		return response, fmt.Errorf("this build cannot make the fetch: %w", err)
	}
	response, err = f.Fetcher(ctx, id, request)
	origin, _ := custom.OriginOf(request.URL) // it has been checked
	switch status := response.Status; {
	case err != nil, status/100 == 2:
		return response, err
	case status >= 500, status == 408, status == 429:
		return response, fmt.Errorf("%s replied with the status %d", origin, status)
	}
	return response, wire.Errorf(fetchRefused, "%s replied with the status %d", origin, response.Status).
		WithStatus(422).Because(refusedResponse{response})
}

// responseOf returns the response that has caused a failure, or nil. Beyond room bytes, it has only its status.
func responseOf(failure error, room int) *wire.FetchResponse {
	r, isRefusal := errors.AsType[refusedResponse](failure)
	if !isRefusal {
		return nil
	} else if text, err := encodeValue("", &r.FetchResponse); err != nil || len(text) > room {
		return &wire.FetchResponse{Status: r.Status, Truncated: true}
	}
	return &r.FetchResponse
}
