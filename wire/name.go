package wire

// NamePattern is the regular expression that every name in Muster must match, such as the name of a
// hive, agent or service, or a sled's part and serial number. Names are case-sensitive.
//
// Names become tokens of NATS subjects and bucket keys, so they cannot contain dots, wildcards or
// spaces. Validate a name before any NATS call that uses it: a key of about 4 KB makes the server
// close the connection permanently.
const NamePattern = `^[A-Za-z0-9][A-Za-z0-9_-]{0,63}$`

// maxNameLen is the maximum length of a name or request id, in bytes.
const maxNameLen = 64

// ValidName reports whether s matches [NamePattern].
func ValidName(s string) bool {
	return s != "" && s[0] != '_' && s[0] != '-' && validToken(s)
}

// ValidRequestID reports whether s is a valid value for [HeaderRequestID]: 1 to 64 ASCII letters,
// digits, "-" or "_".
func ValidRequestID(s string) bool { return s != "" && validToken(s) }

func validToken(s string) bool {
	if len(s) > maxNameLen {
		return false
	}
	for i := range len(s) {
		switch c := s[i]; {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9', c == '_', c == '-':
		default:
			return false
		}
	}
	return true
}

// CheckName returns nil if s is a valid name. Otherwise it returns an [*Error] with the code
// [InvalidRequest] that names field and the pattern. The error omits s, to keep untrusted input out
// of replies and logs.
func CheckName(field, s string) error {
	if ValidName(s) {
		return nil
	}
	return Invalid(field, "%s is not a valid name: it must match %s", field, NamePattern)
}
