// Package syncx provides [Signal], with which the runtime wakes its background loops.
package syncx

// Signal wakes the goroutine that receives from c, which must have a capacity of 1. It never blocks:
// if a signal is already pending, the receiver gets only that one.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
