package node

// rebootLevel is the feature level from which controllers keep NodeSpec.can_reboot. The agent may not import package fsm.
const rebootLevel = 8

// followRebootOrder is contact.Applicant.Reboot. A lease keeper has no program, and leaves the reboot to the next agent.
func (a *Agent) followRebootOrder(epoch uint32) (failure string) {
	a.withdrawFromPeers()
	a.mu.Lock()
	job, busy := a.findRunningJob()
	a.mu.Unlock()
	switch {
	case len(a.cfg.RebootProgram) == 0:
		return ""
	case busy: // The controllers do not know of this work, for example after a restore.
		a.log.Warn("the reboot waits for a job that still runs on this node", "job", job)
		return ""
	}
	return a.rebooter.Run(epoch)
}

// findRunningJob returns a job with a running step. a.mu is held.
func (a *Agent) findRunningJob() (job uint32, found bool) {
	for key, at := range a.attempts {
		for _, s := range at.steps {
			if s.phase == PhaseRunning {
				return key.job, true
			}
		}
	}
	return 0, false
}
