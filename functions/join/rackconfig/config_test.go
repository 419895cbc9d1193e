package rackconfig

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/go-json-experiment/json"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/wire"
)

// leaves calls visit for each string, number and bool within v. at names its struct type and field.
func leaves(v reflect.Value, at string, visit func(at string, v reflect.Value)) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			leaves(v.Elem(), at, visit)
		}
	case reflect.Slice:
		for i := range v.Len() {
			leaves(v.Index(i), at, visit)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			leaves(v.Field(i), v.Type().Name()+"."+v.Type().Field(i).Name, visit)
		}
	default:
		visit(at, v)
	}
}

// alter changes the value of a leaf.
func alter(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(v.String() + "x")
	case reflect.Bool:
		v.SetBool(!v.Bool())
	case reflect.Uint64:
		v.SetUint(v.Uint() ^ 1)
	case reflect.Int64:
		v.SetInt(v.Int() ^ 1)
	default:
		panic("a leaf of kind " + v.Kind().String())
	}
}

// deepCopy copies v by reflection, independently of cloneConfig.
func deepCopy(v reflect.Value) reflect.Value {
	to := reflect.New(v.Type()).Elem()
	switch {
	case v.Kind() == reflect.Pointer && !v.IsNil():
		to.Set(reflect.New(v.Type().Elem()))
		to.Elem().Set(deepCopy(v.Elem()))
	case v.Kind() == reflect.Slice && !v.IsNil():
		to.Set(reflect.MakeSlice(v.Type(), v.Len(), v.Len()))
		for i := range v.Len() {
			to.Index(i).Set(deepCopy(v.Index(i)))
		}
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			to.Field(i).Set(deepCopy(v.Field(i)))
		}
	default:
		to.Set(v)
	}
	return to
}

func copyRequest(r *wire.JoinRequest) *wire.JoinRequest {
	return deepCopy(reflect.ValueOf(r)).Interface().(*wire.JoinRequest)
}

// The tests below rely on the full request setting every field of the config, including new ones.
func TestFullRequest_SetsEveryField(t *testing.T) {
	seen := map[string]bool{}
	leaves(reflect.ValueOf(fullRequest(t)), "", func(at string, _ reflect.Value) { seen[at] = true })
	var walk func(reflect.Type)
	walk = func(typ reflect.Type) {
		for typ.Kind() == reflect.Pointer || typ.Kind() == reflect.Slice {
			typ = typ.Elem()
		}
		for i := 0; typ.Kind() == reflect.Struct && i < typ.NumField(); i++ {
			f := typ.Field(i)
			inner := f.Type
			for inner.Kind() == reflect.Pointer || inner.Kind() == reflect.Slice {
				inner = inner.Elem()
			}
			if at := typ.Name() + "." + f.Name; inner.Kind() != reflect.Struct && !seen[at] {
				t.Errorf("testdata/request.json has no %s", at)
			}
			walk(inner)
		}
	}
	walk(reflect.TypeFor[wire.JoinRequest]())
}

func TestSame_DetectsEveryChange(t *testing.T) {
	base := fullRequest(t).RackNetworkConfig
	count := 0
	leaves(reflect.ValueOf(base), "", func(string, reflect.Value) { count++ })
	for changed := range count {
		c := fullRequest(t).RackNetworkConfig
		i, where := 0, ""
		leaves(reflect.ValueOf(c), "", func(at string, v reflect.Value) {
			if i == changed {
				where = at
				alter(v)
			}
			i++
		})
		if Same(base, c) {
			t.Errorf("a different %s is not detected", where)
		}
	}
}

func TestSame_NilEqualsOnlyNil(t *testing.T) {
	c := smallRequest().RackNetworkConfig
	if !Same(nil, nil) || Same(nil, c) || Same(c, nil) {
		t.Error("a nil config equals a non-nil one")
	}
}

// The order of lists is significant: a different order is a different config.
func TestSame_OrderCounts(t *testing.T) {
	a, b := fullRequest(t).RackNetworkConfig, fullRequest(t).RackNetworkConfig
	slices.Reverse(b.Ports)
	if Same(a, b) {
		t.Error("two ports in another order are the same config")
	}
}

func TestCopies_ShareNothing(t *testing.T) {
	for name, copied := range map[string]func(*wire.JoinRequest) any{
		"normal":      func(r *wire.JoinRequest) any { return Normal(r) },
		"cloneConfig": func(r *wire.JoinRequest) any { return cloneConfig(r.RackNetworkConfig) },
		"redacted":    func(r *wire.JoinRequest) any { return Redacted(r.RackNetworkConfig) },
	} {
		r := fullRequest(t)
		leaves(reflect.ValueOf(copied(r)), "", func(_ string, v reflect.Value) { alter(v) })
		if d := cmp.Diff(fullRequest(t), r); d != "" {
			t.Errorf("%s: a change of the copy shows in the original: want -, got +\n%s", name, d)
		}
	}
	if d := cmp.Diff(fullRequest(t).RackNetworkConfig, cloneConfig(fullRequest(t).RackNetworkConfig)); d != "" {
		t.Errorf("a clone differs: want -, got +\n%s", d)
	}
	if cloneConfig(nil) != nil || Redacted(nil) != nil || Normal(&wire.JoinRequest{}).RackNetworkConfig != nil {
		t.Error("the copy of nil is not nil")
	}
}

func TestNormal_OfTheFullRequest(t *testing.T) {
	r := fullRequest(t)
	r.RackNetworkConfig.RackSubnet = "FD00:1122:3344:0200:0::/56"
	got, want := Normal(r), fullRequest(t)
	p := want.TrustQuorumPeers
	p[0], p[1], p[2] = p[1], p[2], p[0]
	c := want.RackNetworkConfig
	c.Ports[0].BGPPeers[0].AllowedImport, c.BGP[0].Shaper, c.BGP[1].MaxPaths = nil, nil, nil
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("want -, got +\n%s", d)
	}
}

func TestRedacted_RemovesEveryKey(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		c := drawRequest(t).RackNetworkConfig
		const secret = "Hunter2"
		keys := 0
		for i := range c.Ports {
			for j := range c.Ports[i].BGPPeers {
				if p := &c.Ports[i].BGPPeers[j]; rapid.Bool().Draw(t, "key") {
					keys++
					p.MD5AuthKey = new(rapid.SampledFrom([]string{secret, secret + " and more", "", redactedKey}).Draw(t, "md5"))
				} else {
					p.MD5AuthKey = nil
				}
			}
		}
		before := deepCopy(reflect.ValueOf(c)).Interface()
		shown := Redacted(c)
		if d := cmp.Diff(before, any(c)); d != "" {
			t.Fatalf("redacting changed the config: want -, got +\n%s", d)
		}
		b, err := json.Marshal(shown)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(b), secret) || strings.Count(string(b), `"md5_auth_key":"`+redactedKey+`"`) != keys {
			t.Fatalf("%d keys: %s", keys, b)
		}
		for i := range shown.Ports {
			for j := range shown.Ports[i].BGPPeers {
				shown.Ports[i].BGPPeers[j].MD5AuthKey = c.Ports[i].BGPPeers[j].MD5AuthKey
			}
		}
		if d := cmp.Diff(c, shown); d != "" {
			t.Fatalf("more than keys was redacted: want -, got +\n%s", d)
		}
	})
}

func TestNormal_IsEqualForEquivalentRequests(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		r := drawRequest(t)
		before, other := copyRequest(r), drawOtherForm(t, r)
		n := Normal(r)
		if d := cmp.Diff(before, r); d != "" {
			t.Fatalf("normal changed its argument: want -, got +\n%s", d)
		}
		if d := cmp.Diff(n, Normal(n)); d != "" {
			t.Fatalf("normal is not idempotent: once -, twice +\n%s", d)
		}
		if d := cmp.Diff(n, Normal(other)); d != "" {
			t.Fatalf("an equal request in another form has another normal form: want -, got +\n%s", d)
		}
		if !Same(r.RackNetworkConfig, other.RackNetworkConfig) {
			t.Fatal("equal configs are not the same")
		}
		if Check(r) == nil && Check(n) != nil {
			t.Fatalf("the normal form of a valid request is invalid: %+v", Check(n))
		}
	})
}

func TestCheck_AcceptsEveryFormOfAValidRequest(t *testing.T) {
	full := fullRequest(t)
	property.Check(t, func(t *rapid.T) {
		other := drawOtherForm(t, full)
		if p := Check(other); p != nil {
			t.Fatalf("%+v", p)
		}
		if d := cmp.Diff(Normal(full), Normal(other)); d != "" {
			t.Fatalf("want -, got +\n%s", d)
		}
	})
}

// A normal form survives a JSON round trip.
func TestNormal_SurvivesARoundTrip(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		n := Normal(drawRequest(t))
		b, err := json.Marshal(n, json.Deterministic(true))
		if err != nil {
			t.Fatal(err)
		}
		back := &wire.JoinRequest{}
		if err := json.Unmarshal(b, back, json.RejectUnknownMembers(true)); err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff(n, Normal(back)); d != "" {
			t.Fatalf("want -, got +\n%s", d)
		}
	})
}
