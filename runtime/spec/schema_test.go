package spec

import (
	"slices"
	"testing"

	"muster/wire"
)

func TestSchemas_ForbidEmptyOptionalStrings(t *testing.T) {
	s := schemaOf(NewOp[wire.Register, struct{}](Op{}, nil).request, "x", false)
	var all []string
	for p := s.Properties.Oldest(); p != nil; p = p.Next() {
		if p.Value.MinLength != nil && *p.Value.MinLength == 1 {
			all = append(all, p.Key)
		}
	}
	if !slices.Equal(all, []string{"ttl", "lease", "claim"}) {
		t.Errorf("%v", all)
	}
	if s := schemaOf(NewOp[wire.Page, struct{}](Op{}, nil).request, "x", false); s.Properties.Value("after").MinLength != nil {
		t.Error("the schema forbids an empty value for after")
	}
}
