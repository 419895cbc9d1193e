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
	effect := func(context.Context, string, string, item) (item, error) { return item{}, nil }
	addEffect := func(f *Function, name string) { AddEffect(f, name, EffectTimeout, effect) }
	noRequest := func(*Call, *item, struct{}) (struct{}, error) { return struct{}{}, nil }
	type v1 struct{}
	reaction := func(*Call, item, item) {}
	for want, define := range map[string]func(f *Function){
		"":                               func(*Function) {},
		"op ok: the name is already":     func(f *Function) { addOp[item](f, "ok") },
		"op view: the name is already":   func(f *Function) { addOp[item](f, "view") },
		`invalid name "a.b"`:             func(f *Function) { addOp[item](f, "a.b") },
		"type int must be a struct":      func(f *Function) { addOp[int](f, "a") },
		`a tag such as json:"by"`:        func(f *Function) { addOp[untagged](f, "a") },
		"field note: it would not be":    func(f *Function) { addOp[hidden](f, "a"); _ = hidden{}.note },
		"field After: time.Duration":     func(f *Function) { addOp[duration](f, "a") },
		"effect e: the name is already":  func(f *Function) { addEffect(f, "e"); addEffect(f, "e") },
		"effect ok: the name is already": func(f *Function) { addEffect(f, "ok") },
		"time limit must be positive":    func(f *Function) { AddEffect(f, "e", 0, effect) },
		"expiry: 1ms is too short":       func(f *Function) { f.SetExpiry(time.Millisecond) },
		`no op "later" that changes`:     func(f *Function) { f.AddSchedule("every 1m", "later", "k") },
		"may have no required field": func(f *Function) {
			addOp[struct {
				A int `json:"a"`
			}](f, "a")
			f.AddSchedule("every 1m", "a", "k")
		},
		"schedule of a: ":          func(f *Function) { addOp[struct{}](f, "a"); f.AddSchedule("61 * * * *", "a", "k") },
		"op p is private":          func(f *Function) { AddOp(f, Private, "p", "", noRequest); f.AddWebhook("p", "webhook") },
		`no op "r" that changes`:   func(f *Function) { AddOp(f, ReadOnly, "r", "", noRequest); f.AddSubscription("a.*", "r") },
		"beginning with 2":         func(f *Function) { AddUpgrade(f, 1, func(v1) item { return item{} }) },
		"it must return core.item": func(f *Function) { AddUpgrade(f, 2, func(item) v1 { return v1{} }) },
		"upgrade to version 3 is missing": func(f *Function) {
			AddUpgrade(f, 2, func(v1) item { return item{} })
			AddUpgrade(f, 4, func(i item) item { return i })
		},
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
