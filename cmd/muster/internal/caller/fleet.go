package caller

import (
	"context"
	"errors"
	"fmt"
	"time"

	"muster/cmd/muster/cli"
	"muster/internal/ctxtime"
	"muster/wire"
)

// This file holds the reads of hives and apps that several commands need.

// HiveStatus returns a hive's status, and whether the hive has ever sent a status report.
func (c *Client) HiveStatus(ctx context.Context, hive string) (status wire.HiveStatus, hasReported bool, err error) {
	err = c.Request(ctx, wire.Subject(wire.Declare, "status", hive), nil, &status)
	if !HasCode(err, wire.HiveNotDeclared) {
		return status, status.AgeMS != nil, err // AgeMS, the age of the last report, is nil if there is none
	}
	// A hive can report before any desired state is stored for it. The error's details then contain
	// its features.
	features, hasReported := c.ErrorBody(err).Details["features"].([]any)
	for _, f := range features {
		status.Features = append(status.Features, fmt.Sprint(f))
	}
	return status, hasReported, nil
}

// ReadLabels returns the labels of the hives that match query, by hive.
func (c *Client) ReadLabels(ctx context.Context, query wire.HiveSearch) (map[string]map[string]string, error) {
	stored, deadline := map[string]map[string]string{}, time.Now().Add(c.timeout)
	for query.Limit = wire.PageMax; ; {
		var page wire.HivesFound
		if err := c.Request(ctx, wire.Subject(wire.Declare, "search"), query, &page); err != nil {
			return nil, err
		}
		if page.Stale { // as while JetStream replaces a leader
			if time.Until(deadline) < retryMax || !ctxtime.Sleep(ctx, retryMax) {
				return nil, cli.Exit(cli.Unavailable, errors.New("the hives' current labels cannot be read; see muster status"))
			}
			continue
		}
		for _, h := range page.Hives {
			stored[h.Hive] = h.Labels
		}
		if query.After = page.Next; query.After == "" {
			return stored, nil
		}
	}
}

// ListApps returns all pages of app.list.
func (c *Client) ListApps(ctx context.Context) (apps []wire.AppLine, err error) {
	for query := (wire.Page{}); ; {
		var page wire.Apps
		if err := c.Request(ctx, wire.Subject(wire.App, "list"), query, &page); err != nil {
			return nil, err
		}
		if apps, query.After = append(apps, page.Apps...), page.Next; query.After == "" {
			return apps, nil
		}
	}
}
