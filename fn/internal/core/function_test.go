package core

import (
	"context"
	"strings"
	"testing"
	"time"
)

func addOp[In any](f *Function, name string) {
	AddOp(f, Public, name, "", func(*Call, *item, In) (struct{}, error) { return struct{}{}, nil })
}

func TestMistakesInADefinitionAreReported(t *testing.T) {
	type untagged struct{ By int }
	type hidden struct {
		By   int `json:"by"`
		note string
	}
	type duration struct {
		After []time.Duration `json:"after"`
	}
	effect := func(context.Context, string, string, item) error { return nil }
	reaction := func(*Call, item, item) {}
	for want, define := range map[string]func(f *Function){
		"":                                func(*Function) {},
		"op ok: the name is already":      func(f *Function) { addOp[item](f, "ok") },
		"op view: the name is already":    func(f *Function) { addOp[item](f, "view") },
		`invalid name "a.b"`:              func(f *Function) { addOp[item](f, "a.b") },
		"type int must be a struct":       func(f *Function) { addOp[int](f, "a") },
		`a tag such as json:"by"`:         func(f *Function) { addOp[untagged](f, "a") },
		"field note: it would not be":     func(f *Function) { addOp[hidden](f, "a"); _ = hidden{}.note },
		"field After: time.Duration":      func(f *Function) { addOp[duration](f, "a") },
		"effect e: the name is already":   func(f *Function) { AddEffect(f, "e", effect); AddEffect(f, "e", effect) },
		"reaction to rack: there already": func(f *Function) { AddReaction(f, "rack", reaction); AddReaction(f, "rack", reaction) },
		`"declare" is not a kind`:         func(f *Function) { AddReaction(f, "declare", reaction) },
		`cannot send to "declare"`:        func(f *Function) { f.AddSends([]string{"declare"}) },
		"the function has no op":          func(f *Function) { clear(f.Ops) },
		`"status" is reserved`:            func(f *Function) { *f = *New[item]("status", "key") },
	} {
		f := New[item]("shop", "key")
		addOp[item](f, "ok")
		define(f)
		if err := f.Err(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestMistakesInCodesAreReported(t *testing.T) {
	for _, c := range []struct {
		code   string
		status int
		want   string
	}{{"no space", 409, "one word"}, {"Broken", 500, "400 to 499, or 503"}, {"InvalidRequest", 409, "already has the status 400"}} {
		_ = NewCode(c.code, c.status, "")
		if all := codeMistakes(); len(all) != 1 || !strings.Contains(all[0].Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.code, all, c.want)
		}
		clear(codes.mistakes)
	}
}
