package quorum

import (
	"crypto/rand"
	"testing"

	"github.com/cloudflare/circl/group"
	"github.com/cloudflare/circl/secretsharing"
)

func TestCommitments_AgreeWithCircl(t *testing.T) {
	line, err := randomPolynomial(rand.Reader, 3)
	if err != nil {
		t.Fatal(err)
	}
	c, scalar := newCommitments(line, 3), func(n uint64) group.Scalar { return group.Ristretto255.NewScalar().SetUint64(n) }
	for id := uint64(1); id < 260; id++ {
		for _, at := range []uint64{id, id ^ 256} {
			p := secretsharing.Share{ID: scalar(id), Value: line.Evaluate(scalar(at))}
			if got := c.verifyPoint(p); got != (at == id) || got != secretsharing.Verify(2, p, c.elements) {
				t.Errorf("the value at %d as share %d: %t", at, id, got)
			}
		}
	}
}
