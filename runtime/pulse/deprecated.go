package pulse

import "time"

// This file keeps the names that programs written against a release use.

// Deprecated: Use [StallDetector].
type Pulse = StallDetector

// Deprecated: Use [Align].
func InStep(wait time.Duration) time.Duration { return Align(wait) }

// Deprecated: Use [StallDetector.AddQueue].
func (p *StallDetector) Awaits(barrier func(done func())) { p.AddQueue(barrier) }
