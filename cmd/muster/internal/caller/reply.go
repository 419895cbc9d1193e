package caller

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/wire"
)

// This file converts between error replies, errors and exit codes.

// replyError returns nil for a successful reply. For an error reply it returns an error that has
// the matching exit code and no message, because the reply itself is printed. The HTTP-style status
// comes from the error header or, if that is missing, from the body. A reply from a stream that
// intercepted the request is an error too, and has a message.
func replyError(reply *nats.Msg) error {
	status, err := strconv.Atoi(reply.Header.Get(wire.HeaderErrorCode))
	if err != nil {
		var body struct {
			wire.ErrorBody
			// Only JetStream publish acknowledgements have these fields. An acknowledgement from
			// the triggers stream is expected. One from any other stream means that the stream's
			// subjects overlap Muster's.
			Stream       string `json:"stream"`
			PublishError struct {
				Code int `json:"code"`
			} `json:"error"`
		}
		if json.Unmarshal(reply.Data, &body) != nil {
			return nil
		}
		if body.Stream != "" && body.Stream != wire.StreamTriggers {
			return cli.Exit(cli.Fault, fmt.Errorf("stream %s captured the request and replied instead of the function; remove Muster's subjects from that stream", body.Stream))
		}
		if body.Code == "" && body.PublishError.Code == 0 {
			return nil
		}
		status = cmp.Or(body.PublishError.Code, body.Status)
	}
	return cli.Exit(ExitCodeForStatus(status), nil)
}

// ExitCodeForStatus maps the HTTP-style status of an error reply to an exit code.
func ExitCodeForStatus(status int) int {
	switch {
	case status == 409:
		return cli.Conflict
	case status >= 400 && status < 500:
		return cli.Refused
	case status == 503 || status == 504:
		return cli.Unavailable
	}
	return cli.Fault
}

// ParseErrorReply decodes an error reply. It returns nil if response is not one.
func ParseErrorReply(response []byte) *wire.ErrorBody {
	var e wire.ErrorBody
	if json.Unmarshal(response, &e) != nil || e.Code == "" {
		return nil
	}
	return &e
}

// HasCode reports whether err is an error reply with the given code.
func HasCode(err error, code wire.Code) bool {
	e, ok := errors.AsType[*wire.Error](err)
	return ok && e.Code == code
}

// ErrorBody converts err to the body of an error reply. An error that does not wrap a
// [*wire.Error], such as a timeout, becomes Unavailable with an unknown outcome.
func (c *Client) ErrorBody(err error) wire.ErrorBody {
	e, ok := errors.AsType[*wire.Error](err)
	if !ok {
		e = wire.Errorf(wire.Unavailable, "%v", err).With("outcome", wire.Unknown)
	}
	return e.Body(c.requestID)
}
