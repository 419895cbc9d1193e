package acceptance

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"muster/client"
	"muster/functions/join"
	"muster/internal/network"
	"muster/internal/server/builtin"
	"muster/runtime/natstest"
	"muster/wire"
)

// Each op has a client method with the op's request and reply types.
func TestClient_HasACallForEachOp(t *testing.T) {
	calls := map[string]reflect.Type{
		wire.Declare: reflect.TypeFor[client.DeclareCalls](), wire.Join: reflect.TypeFor[client.JoinCalls](), wire.Resolve: reflect.TypeFor[client.ResolveCalls](),
		wire.Rollout: reflect.TypeFor[client.RolloutCalls](), wire.Registry: reflect.TypeFor[client.RegistryCalls](),
		wire.App: reflect.TypeFor[client.AppCalls](), wire.File: reflect.TypeFor[client.FileCalls](), wire.Secret: reflect.TypeFor[client.SecretCalls](),
	}
	for _, fn := range builtin.Values() {
		if calls[fn.Name] == nil {
			t.Errorf("package client has no calls for function %s", fn.Name)
			continue
		}
		for i := range fn.Ops {
			op := &fn.Ops[i]
			if op.Private {
				continue
			}
			body, reply := op.Types()
			want := []reflect.Type{calls[fn.Name], reflect.TypeFor[context.Context]()}
			for range op.IDs {
				want = append(want, reflect.TypeFor[string]())
			}
			if body != reflect.TypeFor[struct{}]() {
				want = append(want, body)
			}
			if reply == reflect.TypeFor[join.Status]() {
				reply = reflect.TypeFor[wire.RackStatus]() // the client's type for the same reply
			}
			name := strings.ToUpper(op.Name[:1]) + op.Name[1:]
			if _, ok := calls[fn.Name].MethodByName(name + "With"); ok { // the op was released without a body
				name += "With"
			}
			m, ok := calls[fn.Name].MethodByName(name)
			if !ok {
				t.Errorf("package client has no call %s for %s.%s", name, fn.Name, op.Name)
				continue
			}
			var takes []reflect.Type
			for in := range m.Type.Ins() {
				takes = append(takes, in)
			}
			if !slices.Equal(takes, want) || m.Type.Out(0) != reflect.PointerTo(reply) {
				t.Errorf("%s.%s takes %v and returns %v; want %v and %v", fn.Name, name, takes, m.Type.Out(0), want, reply)
			}
		}
	}
}

// The client's type has every field of the join.status reply.
func TestClient_ReadsEveryRackStatusField(t *testing.T) {
	members := func(of reflect.Type) (all []string) {
		for i := range of.NumField() {
			name, _, _ := strings.Cut(of.Field(i).Tag.Get("json"), ",")
			all = append(all, name)
		}
		slices.Sort(all)
		return all
	}
	if sent, read := members(reflect.TypeFor[join.Status]()), members(reflect.TypeFor[wire.RackStatus]()); !slices.Equal(sent, read) {
		t.Errorf("join.status has the fields %v, but the client reads %v", sent, read)
	}
}

// The client needs only a connection. It deduplicates by request id and returns errors with codes.
func TestClient_CallsFunctions(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		startReplica(t, s.URL(), "declare")
		nc, err := network.ConnectNATS(s.URL())
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		hives, once := client.Declare(nc), client.WithRequestID(testContext(t), "a1")
		first, err := hives.Set(once, "h1", "web", wire.Set{State: wire.Up})
		if err != nil || !first.Changed || first.Agents["web"].State != wire.Up {
			t.Fatalf("%+v, %v", first, err)
		}
		if _, err := hives.Set(testContext(t), "h1", "web", wire.Set{State: wire.Offline}); err != nil {
			t.Fatal(err)
		}
		if again, err := hives.Set(once, "h1", "web", wire.Set{State: wire.Up}); err != nil || again.Revision != first.Revision {
			t.Errorf("the retry: %+v, %v", again, err)
		}
		if now, err := hives.View(testContext(t), "h1"); err != nil || now.Agents["web"].State != wire.Offline {
			t.Errorf("then: %+v, %v", now, err)
		}
		_, err = hives.Set(testContext(t), "h1", "web", wire.Set{State: "sideways"})
		if e, ok := errors.AsType[*wire.Error](err); !ok || e.Code != wire.InvalidRequest {
			t.Errorf("an invalid state: %v", err)
		}
		if _, err = hives.View(testContext(t), "h1.x"); err == nil {
			t.Error("a name with a dot was accepted")
		}
		if _, err = client.Join(nc).Status(testContext(t), "r1"); !errors.Is(err, client.ErrSilent) {
			t.Errorf("a function without replicas: %v", err)
		}
	})
}
