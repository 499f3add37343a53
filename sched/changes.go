package sched

import (
	"maps"
	"slices"
)

// Most jobs that wait go on waiting for the same reason, and there may be hundreds of thousands of them: only those whose reason may
// differ from the one that is shown are looked at.
//
// Invariant: a job that is not in View.loose shows its reason, as far as the passes have found it out. A job's reason depends on itself, or
// on its class's verdict and whether it is the first there. So a job becomes loose when it changes, when its time comes, when it is
// or was the first of its class; and all jobs of a class do when the verdict on those behind the first changes.

// looseJobs are the jobs whose reasons Decisions.Changes must look at.
type looseJobs []*job

func (l *looseJobs) add(j *job) {
	if !j.loose {
		j.loose = true
		*l = append(*l, j)
	}
}

// loosenClasses looks for classes whose jobs may have another reason than when they were looked at last.
func (v *View) loosenClasses() {
	for _, c := range v.classes {
		if !c.verdict.known {
			continue // What is shown holds until its turn.
		}
		if !c.verdict.tells(c.told) {
			for _, j := range c.queue {
				v.loose.add(j)
			}
			c.told = c.verdict.rest
		}
		var head *job
		if c.cursor < len(c.queue) {
			head = c.queue[c.cursor]
			v.loose.add(head) // Its sentence has numbers that change with every pass.
		}
		if c.head != nil && c.head != head {
			v.loose.add(c.head)
		}
		c.head = head
	}
}

// Changes returns up to limit reasons that differ from those shown, by job id, lowest ids first, and whether there are more. Call it before
// the view changes. What it returns is returned again until it is shown: see Job.Shown. The time it takes grows with the number of
// classes and of jobs that changed, not with that of jobs that wait.
func (d *Decisions) Changes(limit int) (map[JobID]Reason, bool) {
	v := d.view
	v.loosenClasses()
	lowest := lowestChanges{limit: limit, reasons: map[JobID]Reason{}, highest: ^JobID(0)}
	kept := v.loose[:0]
	for _, j := range v.loose {
		switch {
		case j.class == nil: // It waits no more.
			j.loose = false
			continue
		case j.ID > lowest.highest: // Its turn comes in a later call.
		case d.placed[j.ID], j.wake == 0 && !j.class.verdict.known: // It has no reason, or keeps what is shown, for the time being.
		default:
			r := d.reason(j)
			if r == j.Shown {
				j.loose = false
				continue
			}
			lowest.add(j.ID, r)
		}
		kept = append(kept, j)
	}
	clear(v.loose[len(kept):])
	v.loose = kept
	lowest.trim()
	return lowest.reasons, lowest.more
}

// lowestChanges collects the changed reasons of the jobs with the lowest ids, in memory for twice the limit.
type lowestChanges struct {
	limit   int
	reasons map[JobID]Reason
	// more is set once a reason was dropped. No job above highest can be among the lowest then.
	more    bool
	highest JobID
}

func (l *lowestChanges) add(id JobID, r Reason) {
	l.reasons[id] = r
	if len(l.reasons)/2 > l.limit {
		l.trim()
	}
}

// trim drops the reasons beyond the limit.
func (l *lowestChanges) trim() {
	if len(l.reasons) <= l.limit {
		return
	}
	dropped := slices.Sorted(maps.Keys(l.reasons))[l.limit:]
	for _, id := range dropped {
		delete(l.reasons, id)
	}
	l.more, l.highest = true, dropped[0]-1
}
