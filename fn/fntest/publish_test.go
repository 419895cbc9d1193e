package fntest_test

import (
	"strings"
	"testing"

	"muster/fn"
	"muster/fn/fntest"
)

func TestPublish(t *testing.T) {
	type commits struct {
		N int `json:"n"`
	}
	f := fn.New[commits]("pushes", "repo")
	fn.Change(f, "push", "count", func(_ *fn.Call, r *commits, in commits) (commits, error) {
		r.N += in.N
		return *r, nil
	})
	f.Subscribe("git.push.>", "push")
	r := fntest.New(t, f)
	fntest.Publish(r, "git.push.example.org", map[string]int{"n": 1, "unknown": 7})
	fntest.Publish(r, "git.push.example.org", map[string]any{"specversion": "1.0", "id": "1", "source": "/git", "type": "push", "data": commits{2}})
	var dead error
	r.OnDeadLetter = func(err error) { dead = err }
	fntest.Publish(r, "git.push.example.org", map[string]string{"n": "x"})
	if got, _ := r.Record("example.org"); got.N != 3 || dead == nil || !strings.Contains(dead.Error(), "git.push.example.org") {
		t.Errorf("the record is %v, and the dead letter %v", got, dead)
	}
}
