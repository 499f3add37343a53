package resumecheck

import logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

// Pending is what the first node of a prepared attempt reports until its last scan for checkpoints is done. A finished check
// names a path or a torn entry, and is absent if there is no candidate. Older agents never report a pending check, so the leader
// does not wait for one from them.
func Pending() *logv1.ResumeCheck { return &logv1.ResumeCheck{} }

// IsPending reports whether a check is the one that Pending returns.
func IsPending(check *logv1.ResumeCheck) bool {
	return check != nil && check.GetPath() == "" && len(check.GetTorn()) == 0
}
