package runner

// Notice is an event that may have cost an agent data, such as a forced kill.
type Notice struct {
	Agent string
	Text  string
}

// notify logs a notice, and queues it for [Runner.TakeNotices].
func (r *Runner) notify(agent, text string) {
	r.Log.Warn("agent needs attention", "agent", agent, "cause", text)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notices = append(r.notices, Notice{agent, text})
}

// TakeNotices returns the notices since the previous call, oldest first.
func (r *Runner) TakeNotices() []Notice {
	r.mu.Lock()
	defer r.mu.Unlock()
	notices := r.notices
	r.notices = nil
	return notices
}
