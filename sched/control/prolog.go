package control

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/sched"
)

// defaultCheckTimeoutS is that of a health check which names none.
const defaultCheckTimeoutS = 60

// prologWait is what the barrier remembers about the prologs of something that prepares.
type prologWait struct {
	// wasRunning is set if a node ran one at the last look. began is when the first was seen.
	wasRunning bool
	began      time.Time
}

// followProlog restarts the prepare timeout while a node runs the site's programs, for as long as their own limits allow. It looks at
// the first node that is not prepared, and at all of them only when the time is over.
func (g *launchBarrier) followProlog(v *fsm.View, key workKey, w *waiting, at time.Time, timeout time.Duration) {
	nodes := w.nodes[w.first : w.first+1]
	if at.Sub(w.timeoutStart()) >= timeout {
		nodes = w.nodes
	}
	isRunning := slices.ContainsFunc(nodes, func(n uint32) bool { return g.reported(n, w.attempt).GetRunsProlog() })
	if isRunning && w.prolog.began.IsZero() {
		w.prolog.began = at
	}
	if (isRunning || w.prolog.wasRunning) && at.Sub(w.prolog.began) <= timeForSitePrograms(v.Settings()) {
		w.since = at
	}
	w.prolog.wasRunning = isRunning
}

// timeForSitePrograms is the longest that the programs before a job can take. After a boot the periodic checks are among them.
func timeForSitePrograms(settings *apiv1.Settings) time.Duration {
	seconds := settings.GetPrologTimeoutS()
	for _, check := range settings.GetHealthChecks() {
		seconds += cmp.Or(check.TimeoutS, defaultCheckTimeoutS)
	}
	return time.Duration(seconds) * time.Second
}

// describeAwaited says what a late node waits for, as the end of a message.
func (g *launchBarrier) describeAwaited(v *fsm.View, key workKey, w *waiting, node uint32) string {
	awaited := g.reported(node, w.attempt).GetAwaited()
	if awaited == "" {
		return ""
	}
	return fmt.Sprintf(": %s waits for %.200s", v.Node(node).GetSpec().GetName(), notation.Printable(awaited))
}

// describePreparation says what the nodes of a configuring job wait for.
func (r *leaderTerm) describePreparation(v *fsm.View, job *apiv1.Job) string {
	const preparing = "its nodes are preparing"
	if job.Status.Sentence != "" {
		return preparing + "; " + job.Status.Sentence
	}
	attempt := v.Attempt(job.Id, job.Status.Attempt)
	waiting := map[string][]sched.NodeID{}
	for _, group := range attempt.GetPlacement().GetGroups() {
		for _, node := range group.Nodes {
			if awaited := r.nodes.Reported(node, job.Id, attempts.FenceOn(attempt, node)).GetAwaited(); awaited != "" {
				waiting[awaited] = append(waiting[awaited], sched.NodeID(node))
			}
		}
	}
	parts := []string{preparing}
	if before := v.Attempt(job.Id, job.Status.Attempt-1); len(before.GetUnaccounted()) > 0 {
		parts = append(parts, describeCleanup(v, before))
	}
	for _, awaited := range slices.Sorted(maps.Keys(waiting))[:min(len(waiting), namedNodes)] {
		parts = append(parts, fmt.Sprintf("on %s it waits for %.200s", foldNodes(v, waiting[awaited]), notation.Printable(awaited)))
	}
	return strings.Join(parts, "; ")
}
