// Command pushes is a custom function that counts the messages on git.push.*, for end-to-end tests.
package main

import "muster/fn"

type count struct {
	Pushes int `json:"pushes"`
}

func main() {
	f := fn.New[count]("pushes", "repo")
	fn.Change(f, "push", "count a push", func(_ *fn.Call, c *count, _ struct{}) (count, error) {
		c.Pushes++
		return *c, nil
	})
	f.Subscribe("git.push.*", "push")
	f.Main()
}
