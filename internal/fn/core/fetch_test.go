package core_test

import (
	"fmt"
	"testing"

	"muster/fn"
	"muster/fn/fntest"
	"muster/wire"
)

func TestFetch_OnlyASuccessIsAResult(t *testing.T) {
	type outcome struct {
		Text string `json:"text"`
	}
	f := fn.New[outcome]("f", "key")
	f.Origins("https://a.example.org")
	fn.Change(f, "go", "", func(c *fn.Call, _ *outcome, _ struct{}) (struct{}, error) {
		c.ReplyTo("ok", "failed").Fetch(wire.Fetch{URL: "HTTPS://A.example.org:443/x"})
		return struct{}{}, nil
	})
	fn.Private(f, "ok", func(_ *fn.Call, o *outcome, in wire.FetchResponse) error { o.Text = "ok " + in.Body; return nil })
	fn.Private(f, "failed", func(_ *fn.Call, o *outcome, in fn.Failure) error {
		if o.Text = fmt.Sprint(in.Code, " unknown=", in.Unknown); in.Response != nil {
			o.Text += " " + in.Response.Body
		}
		return nil
	})
	r := fntest.New(t, f)
	for status, want := range map[int]string{
		201: "ok why", 302: "FetchRefused unknown=false why", 402: "FetchRefused unknown=false why", 429: "Unavailable unknown=true", 500: "Unavailable unknown=true",
	} {
		r.OnFetch = func(wire.Fetch) wire.FetchResponse { return wire.FetchResponse{Status: status, Body: "why"} }
		_, err := fntest.Call[struct{}](r, "go", "k", struct{}{})
		if got, _ := r.Record("k"); err != nil || got.Text != want {
			t.Errorf("the status %d gives %q, want %q: %v", status, got.Text, want, err)
		}
	}
}
