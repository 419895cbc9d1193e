// Command webhook counts the pushes to each Git repository. See docs/http.md.
package main

import "muster/fn"

type Repo struct {
	Pushes int    `json:"pushes"`
	Head   string `json:"head"`
}

type Push struct {
	After string `json:"after"`
}

func function() *fn.Function[Repo] {
	f := fn.New[Repo]("webhook", "repo")
	fn.Change(f, "push", "count a push", func(_ *fn.Call, r *Repo, in Push) (Repo, error) {
		r.Pushes, r.Head = r.Pushes+1, in.After
		return *r, nil
	})
	fn.Read(f, "show", "show the pushes", func(_ *fn.Call, r Repo, _ struct{}) (Repo, error) { return r, nil })
	f.Webhook("push", "webhook-git")
	f.Subscribe("git.push.*", "push")
	return f
}

func main() { function().Main() }
