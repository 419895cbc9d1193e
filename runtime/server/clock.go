package server

import "time"

// Ahead estimates how far the server's clock is ahead of the local clock; the result is negative if
// it is behind. server is the timestamp in a reply, and began and ended are the local times of the
// request and the reply. Ahead returns 0 if the timestamp is missing, or lies between began and
// ended and so shows no measurable skew.
func Ahead(began, ended, server time.Time) time.Duration {
	if server.IsZero() || !server.Before(began) && !server.After(ended) {
		return 0
	}
	return server.Sub(began.Add(ended.Sub(began) / 2))
}
