package node

// releaseCompileCaches deletes the caches of jobs that have ended. The next Sync asks again about those that are still
// in use. a.mu is held.
func (a *Agent) releaseCompileCaches(jobs []uint32) {
	if len(jobs) == 0 {
		return
	}
	a.wg.Go(func() {
		for _, job := range jobs {
			isMounted := a.compiled.IsMounted(job)
			a.mu.Lock()
			if !isMounted && !a.attempts.hasUnreapedAttempt(job) {
				a.compiled.Release(job)
			}
			a.mu.Unlock()
		}
	})
}
