package site

import (
	"slices"
	"strings"
	"time"
)

// callOperator has somebody read the job's message after a while.
func (w *world) callOperator(j *job) {
	if j.isAttended {
		return
	}
	j.isAttended = true
	w.after(w.between(20*time.Minute, 4*time.Hour), func() {
		j.isAttended = false
		if w.jobs[j.id] != nil {
			w.attend(j)
		}
	})
}

// attend checks that a job's message names one of its obstacles.
func (w *world) attend(j *job) {
	intervention := w.view.Job(j.id).Status.Intervention
	isSettled := len(j.obstacles) > 0 && w.now.Sub(j.obstaclesSince) > tellWithin
	if intervention == nil || !isSettled {
		return
	}
	w.counts["calls of an operator"]++
	isNamed := func(o obstacle) bool {
		return slices.ContainsFunc(o.names, func(name string) bool { return strings.Contains(intervention.Message, name) })
	}
	if !slices.ContainsFunc(j.obstacles, isNamed) {
		w.violate(tells, j, "the message of job %d does not name the cause", j.id)
	}
	w.release(j)
}
