package fleet

import "muster/wire"

// Grade is the severity of a state.
type Grade string

// Grades, from least to most severe.
const (
	Healthy    Grade = "well"
	InProgress Grade = "under_way" // or informational; not a fault
	Faulty     Grade = "wrong"     // `muster status` exits with 1
)

// GradeHive grades the state of a hive in the fleet index.
func GradeHive(state string) Grade {
	switch state {
	case wire.HiveInSync:
		return Healthy
	case wire.HiveUndeclared:
		return InProgress
	}
	return Faulty
}

// GradeApp returns the state to display for an app, and its grade.
func GradeApp(l wire.AppLine) (string, Grade) {
	switch {
	case l.Down:
		return "down", Faulty
	case l.State == wire.AppHealthy && l.Message == "": // a message names hives that have drifted or are not selected
		return l.State, Healthy
	case l.State == wire.AppHealthy, l.State == wire.AppUpdating, l.State == wire.AppRemoving:
		return l.State, InProgress
	}
	return l.State, Faulty
}

// GradeRollout grades a rollout by whether it needs an operator. One that has ended in any way does not.
func GradeRollout(state wire.RolloutStage) Grade {
	switch state {
	case wire.RolloutDone, wire.RolloutReturned, wire.RolloutCancelled, wire.RolloutSuperseded:
		return Healthy
	case wire.RolloutRunning, wire.RolloutPaused, wire.RolloutReturning:
		return InProgress
	case wire.RolloutHalted:
	}
	return Faulty
}

// GradeService returns the state to display for a service, and its grade. Only a fresh list with a
// backend is healthy.
func GradeService(status string, backends int) (string, Grade) {
	switch {
	case status != wire.StatusFresh:
		return status, Faulty
	case backends == 0:
		return "empty", Faulty
	}
	return status, Healthy
}

// RackHeldUp is displayed for a rack that a problem keeps from joining.
const RackHeldUp = "held up"

// GradeRack returns the state to display for a rack, and its grade.
func GradeRack(s *wire.RackStatus, hasProblem bool) (string, Grade) {
	joined := s.State == "completed" || s.State == "initialized"
	switch {
	case s.State == "failed":
		return "failed", Faulty
	case hasProblem && joined:
		return "in trouble", Faulty
	case hasProblem || s.State == "invalid_membership_size":
		return RackHeldUp, Faulty
	case s.Change != nil:
		return "changing", InProgress
	case joined:
		return "joined", Healthy
	}
	return "joining", InProgress
}
