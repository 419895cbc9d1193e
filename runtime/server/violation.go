package server

import (
	"errors"
	"regexp"

	"github.com/nats-io/nats.go"
)

// NATS names the subject of a permission violation only in the error's text.
var deniedPublishPattern = regexp.MustCompile(`Publish to "([^"]+)"`)

// DeniedPublish returns the subject to which a connection's asynchronous error says that it may not
// publish, or "" for any other error.
func DeniedPublish(err error) string {
	if !errors.Is(err, nats.ErrPermissionViolation) {
		return ""
	} else if m := deniedPublishPattern.FindStringSubmatch(err.Error()); m != nil {
		return m[1]
	}
	return ""
}
