package resolve

import (
	"fmt"
	"testing"
	"time"

	"muster/functions/resolve/machine"
	"muster/runtime"
	"muster/wire"
)

// BenchmarkEvaluate measures a lookup that misses the answer cache.
func BenchmarkEvaluate(b *testing.B) {
	now := time.Now()
	var names []string
	for i := range 10 {
		names = append(names, fmt.Sprint("b", i))
	}
	defined := func(source *wire.Source) *runtime.Item[*machine.Record] {
		r := &machine.Record{}
		r.Define(source, now)
		return &runtime.Item[*machine.Record]{Key: "mgs", Revision: 7, Value: r}
	}
	source := &wire.Source{DNS: &wire.DNSSource{Name: "_mgs._tcp.rack.internal"}}
	last, err := machine.DecodePublished(fmt.Appendf(nil, `{"status":"fresh","complete":true,"ttl":"1m","of":%q,"backends":[
		{"name":"a","address":"[fd00::1]:80"},{"name":"b","address":"[fd00::2]:80"},{"name":"c","address":"[fd00::3]:80"}]}`, machine.SourceID(source)))
	if err != nil {
		b.Fatal(err)
	}
	for name, v := range map[string]view{
		"leases": leasedView(now, names...),
		"static": {service: "mgs", record: defined(&wire.Source{Static: map[string]string{"mgs1": "[fd00::1]:80", "mgs0": "[fd00::]:80"}})},
		"dns":    {service: "mgs", record: defined(source), published: &runtime.Item[*machine.Published]{Key: "mgs", Value: last, Stored: now}},
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				a, err := machine.Evaluate(v.snapshot(), machine.Staleness{}, now.Add(time.Second))
				if err != nil || len(a.AppendJSON(nil)) == 0 {
					b.Fatal(err)
				}
			}
		})
	}
}
