package glance

import (
	"context"

	"muster/runtime/spec"
)

// This file keeps the names that programs written against a release use.

// Deprecated: Use [Poller].
type Eye = Poller

// Deprecated: Use [Poller.Poll].
func (e *Poller) Look(ctx context.Context) Summary { return e.Poll(ctx) }

// Deprecated: Use [Summary].
type Picture = Summary

// Deprecated: Use [Summary.Healthy].
func (p Summary) Fine() bool { return p.Healthy() }

// Deprecated: Use [Staleness].
type Blind = Staleness

// Deprecated: Use [Section.Omitted].
func (s Section) Left(shown int) int { return s.Omitted(shown) }

// Deprecated: Use [Section.DisplayGrade].
func (s Section) Shown(g spec.Grade) spec.Grade { return s.DisplayGrade(g) }

// Deprecated: Use [PollInterval].
const Every = PollInterval
