package node

import (
	"fmt"

	"muster/internal/server/door"
	"muster/internal/server/enrol"
	"muster/internal/server/role"
)

// openDoor limits the triggers that are published at this node. key must be unrestricted in the
// functions' account.
func (n *Node) openDoor(key enrol.Key) error {
	account, err := n.srv.LookupAccount(role.AccountInside)
	if err != nil {
		return fmt.Errorf("configure NATS: %w", err)
	}
	nc, err := n.dialOwn(key)
	if err != nil {
		return err
	}
	n.door, err = door.Open(account, nc, n.Log)
	return err
}
