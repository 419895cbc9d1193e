package main

import (
	"bytes"
	"os"
	"testing"

	"muster/fn/fntest"
)

func TestPushesAreCountedAndOtherFieldsIgnored(t *testing.T) {
	r := fntest.New(t, function())
	for _, commit := range []string{"a1", "b2"} {
		if _, err := fntest.Call[Repo](r, "push", "acme/site", map[string]string{"after": commit, "ref": "refs/heads/main"}); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := fntest.Call[Repo](r, "show", "acme/site", struct{}{}); err != nil || got != (Repo{2, "b2"}) {
		t.Errorf("the repository is %+v: %v", got, err)
	}
}

func TestItIsShort(t *testing.T) {
	source, err := os.ReadFile("main.go")
	if lines := bytes.Count(source, []byte("\n")); err != nil || lines > 35 {
		t.Errorf("main.go has %d lines, and may have 35: %v", lines, err)
	}
}
