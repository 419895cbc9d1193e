package spec

// This file keeps the names that programs written against a release use.

// Deprecated: Use [StatusSection].
type Glance = StatusSection

// Deprecated: Use [Healthy].
const Well = Healthy

// Deprecated: Use [InProgress].
const UnderWay = InProgress

// Deprecated: Use [Faulty].
const Wrong = Faulty

// Deprecated: Use [Subscription].
type Hear = Subscription

// Deprecated: Use [CanonicalHeaders].
func Spelled(h map[string][]string) map[string][]string { return CanonicalHeaders(h) }

// Deprecated: Use [AccountBoundary].
type Border = AccountBoundary

// Deprecated: Use [AccountBoundaryOf].
func BorderOf(inside, outside []Permissions) AccountBoundary {
	return AccountBoundaryOf(inside, outside)
}

// Deprecated: Use [SenderOf].
func ByOf(header map[string][]string) string { return SenderOf(header) }

// Deprecated: Use [RequiredPermissionsOf].
func NeededOf(fns []Function, inbox string) Permissions { return RequiredPermissionsOf(fns, inbox) }
