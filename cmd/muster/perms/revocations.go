package perms

import (
	"maps"
	"regexp"

	"github.com/nats-io/jwt/v2"
)

var encodedJWT = regexp.MustCompile(`eyJ[\w-]+\.[\w-]+\.[\w-]+`)

// keepRevocations copies to c the revoked users of its account in an earlier accounts.conf, such as
// those that an operator added with nsc. Regenerating the file would otherwise admit them again.
func keepRevocations(c *jwt.AccountClaims, earlierConf string) {
	for _, token := range encodedJWT.FindAllString(earlierConf, -1) {
		if earlier, err := jwt.DecodeAccountClaims(token); err == nil && earlier.Subject == c.Subject && len(earlier.Revocations) > 0 {
			c.Revocations = maps.Clone(earlier.Revocations)
		}
	}
}
