package acceptance

import (
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

func TestThreeThousandRegistrations(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) { manyRegistrations(t, 3000) })
}

func TestThousandServicesByDNS(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) { manyServicesByDNS(t, 1000) })
}
