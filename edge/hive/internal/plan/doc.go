// Package plan makes a hive's decisions: which agent to change, check, stage or register next, and
// what to report and save. It is a state machine that performs no I/O, takes the time as an
// argument and uses no randomness. Package hive feeds it events and executes its decisions.
//
// Start with [Plan] in plan.go, and then changes.go. Each kind of work has one method that hands it
// out and one that takes its result:
//
//	work          decision                 result                 file
//	change        Plan.StartChanges        Plan.FinishChange      changes.go
//	health check  Plan.DueChecks           Plan.FinishCheck       healthcheck.go
//	download      Plan.DueFetches          Plan.FinishFetch       staging.go
//	registration  Plan.TakeLeaseUpdates    Plan.LeaseConfirmed    backend.go
//	history read  Plan.NextUnverified      Plan.Verify            predecessor.go
//	report        Plan.StartReport         Plan.ReportStored      status.go
//	save          Plan.TakeCheckpoints     (none)                 checkpoint.go
//
// The plan maintains these invariants:
//
//   - Missing information changes nothing. An agent is left alone while its declaration or its
//     declared state is absent or unreadable, unless the hive started it from the cached declaration.
//   - An agent has at most one change in progress, and is reported as unknown during that change.
//     A change that fails or hangs delays other agents only for a limited time.
//   - An agent with health checks is reported in a known state only on a recent passed check that
//     began after its last change.
//   - A config that is rejected or not yet staged never replaces the accepted one.
//   - A registered agent is deregistered and drained before a planned stop.
//   - A predecessor's data is destroyed before its successor starts. When the owner of the data is
//     in doubt, the data is kept.
//
// The caller must return the result of every change, check and download, even of one that it has
// cancelled. If [Plan.MustSave] is true, it must save before it runs the changes that it was given.
package plan
