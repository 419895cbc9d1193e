package dial

import (
	"os/user"
	"testing"
)

// Like the nats CLI, expandPath uses the user's account entry. A context is then found under sudo
// and in system services, where HOME belongs to another user or is unset.
func TestExpandPath_UsesTheAccountsHome(t *testing.T) {
	u, err := user.Current()
	if err != nil {
		t.Skip("this user has no account")
	}
	t.Setenv("HOME", t.TempDir())
	if got := expandPath("~/a.creds"); got != u.HomeDir+"/a.creds" {
		t.Errorf("~ is %s", got)
	}
}
