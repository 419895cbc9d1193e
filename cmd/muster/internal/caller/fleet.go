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
		return status, status.AgeMS != nil, err // AgeMS is nil if there is no report
	}
	// A hive can report before it has a declaration. The error's details then contain its features.
	features, hasReported := c.ErrorBody(err).Details["features"].([]any)
	for _, f := range features {
		status.Features = append(status.Features, fmt.Sprint(f))
	}
	return status, hasReported, nil
}

// ErrStaleIndex means that the replica's fleet index may be out of date.
var ErrStaleIndex = cli.Exit(cli.Unavailable, errors.New("the hives' current state cannot be read; see muster status"))

// SearchHives returns all pages of declare.search. While a page is stale, it retries until the timeout,
// and then returns [ErrStaleIndex].
func (c *Client) SearchHives(ctx context.Context, query wire.HiveSearch) (hives []wire.HiveFound, err error) {
	deadline := time.Now().Add(c.timeout)
	for query.Limit = wire.PageMax; ; {
		var page wire.HivesFound
		if err := c.Request(ctx, wire.Subject(wire.Declare, "search"), query, &page); err != nil {
			return nil, err
		}
		if page.Stale { // as while JetStream replaces a leader
			if time.Until(deadline) < retryMax || !ctxtime.Sleep(ctx, retryMax) {
				return nil, ErrStaleIndex
			}
			continue
		}
		if hives, query.After = append(hives, page.Hives...), page.Next; query.After == "" {
			return hives, nil
		}
	}
}

// ReadLabels returns the labels of the hives that match query, by hive.
func (c *Client) ReadLabels(ctx context.Context, query wire.HiveSearch) (map[string]map[string]string, error) {
	hives, err := c.SearchHives(ctx, query)
	if errors.Is(err, ErrStaleIndex) {
		err = cli.Exit(cli.Unavailable, errors.New("the hives' current labels cannot be read; see muster status"))
	}
	labels := map[string]map[string]string{}
	for _, h := range hives {
		labels[h.Hive] = h.Labels
	}
	return labels, err
}

// ListHives returns all pages of declare.list.
func (c *Client) ListHives(ctx context.Context, selector map[string]string) (hives []wire.HiveLine, err error) {
	for query := (wire.HiveQuery{Select: selector}); ; {
		var page wire.Hives
		if err := c.Request(ctx, wire.Subject(wire.Declare, "list"), query, &page); err != nil {
			return nil, err
		}
		if hives, query.After = append(hives, page.Hives...), page.Next; query.After == "" {
			return hives, nil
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
