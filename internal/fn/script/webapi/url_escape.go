package webapi

import (
	"fmt"
	"strconv"
	"strings"
)

// The percent-encode sets of the URL standard, less the control and non-ASCII bytes that all share.
const (
	fragmentSet = " \"<>`"
	querySet    = ` "#<>`
	pathSet     = querySet + "?`{}"
	userinfoSet = pathSet + `/:;=@[\]^|`
	formSet     = userinfoSet + "$%&+,!'()~"
)

func escape(s, set string) string {
	var result []byte
	for _, b := range []byte(s) {
		if b < ' ' || b > '~' || strings.IndexByte(set, b) >= 0 {
			result = fmt.Appendf(result, "%%%02X", b)
		} else {
			result = append(result, b)
		}
	}
	return string(result)
}

// unescape keeps a percent sign that starts no escape, where net/url would fail.
func unescape(s string) string {
	var result []byte
	for i := 0; i < len(s); i++ {
		b := s[i]
		if b == '%' && i+2 < len(s) {
			if n, err := strconv.ParseUint(s[i+1:i+3], 16, 8); err == nil {
				b, i = byte(n), i+2
			}
		}
		result = append(result, b)
	}
	return decodeUTF8(result)
}
