//go:build faults

package acceptance

import (
	"testing"

	"muster/runtime/natstest"
)

func TestThreeThousandRegistrations(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) { manyRegistrations(t, 3000) })
}

func TestThousandServicesByDNS(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) { manyServicesByDNS(t, 1000) })
}
