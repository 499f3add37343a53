package sched

import (
	"fmt"
	"strings"
	"time"

	"github.com/muster-hpc/muster/proto/textfmt"
)

// need describes a shape with all that it asks for: "4 nodes with 8 free GPUs, each 4 of them in one block".
func need(s *classShape) string {
	if s.parts != nil {
		return s.needs()
	}
	if s.constraints == nil {
		return size(s)
	}
	return size(s) + s.constraints.words
}

// size describes a shape: "4 nodes with 8 free GPUs".
func size(s *classShape) string {
	if s.units > 1 {
		what := fmt.Sprintf("%s for %d tasks", nodeCount(&s.shape), s.units*s.unit.tasks)
		if s.unit.tasks == 0 {
			what = fmt.Sprintf("%s with %s in total", nodeCount(&s.shape), gpus(s, s.units, ""))
		} else if each := amounts(s, s.unit); each != "" {
			what += " with " + each + " each"
			if s.unit.tasks > 1 {
				what += fmt.Sprintf(" %d", s.unit.tasks)
			}
		}
		if s.fixed.gpus > 0 {
			what += fmt.Sprintf(" and %s on each node", gpus(s, s.fixed.gpus, "free "))
		}
		return what
	}
	return nodeCount(&s.shape) + " with " + amounts(s, s.share(s.units))
}

func nodeCount(s *shape) string {
	word := "nodes"
	if s.nodesMax == 1 || s.nodesMin == 1 && s.units <= 1 {
		word = "node"
	}
	if s.whole {
		word = "whole " + word
	}
	if s.spared > 0 {
		word += fmt.Sprintf(" (%d of them spare)", s.spared)
	}
	if s.units > 1 && s.nodesMin != s.nodesMax {
		return word
	}
	return fmt.Sprintf("%d %s", s.nodesMin, word)
}

func amounts(s *classShape, a amount) string {
	var parts []string
	if a.gpus > 0 {
		parts = append(parts, gpus(s, a.gpus, "free "))
	}
	if a.cpus > 1 || a.gpus == 0 {
		parts = append(parts, textfmt.Plural(a.cpus, "free "+s.cpuWord()))
	}
	if s.memoryAll {
		parts = append(parts, "all memory free")
	} else if a.memory > 0 {
		parts = append(parts, fmt.Sprintf("%d MiB of free memory", a.memory))
	}
	if n := len(parts); n > 1 {
		return strings.Join(parts[:n-1], ", ") + " and " + parts[n-1]
	}
	return parts[0]
}

// gpus counts GPUs of the asked type; quality is a word in front of them.
func gpus(s *classShape, n uint32, quality string) string {
	if s.gpuType == "" {
		return textfmt.Plural(n, quality+"GPU")
	}
	return textfmt.Plural(n, quality+s.gpuType+" GPU")
}

func isAre(n int) string {
	switch n {
	case 0:
		return "none is"
	case 1:
		return "1 is"
	}
	return fmt.Sprintf("%d are", n)
}

func nodeState(n *node) string {
	state := "drained"
	switch {
	case n.State == NodeDown:
		state = "down"
	case n.State == NodeUp && n.Power.State != PowerUp:
		state = n.describePower()
	case n.AgentAway:
		state = "not responding"
	case n.Untested:
		state = "waiting for a health check"
	}
	if n.Reason == "" {
		return fmt.Sprintf("%s, which is %s", n.Name, state)
	}
	return fmt.Sprintf("%s, which is %s (%s)", n.Name, state, n.Reason)
}

func duration(seconds uint32) string {
	if seconds == Unlimited {
		return "no time limit"
	}
	return (time.Duration(seconds) * time.Second).String()
}

// hope orders reasons by how soon they may pass, for jobs with several partitions.
var hope = []Code{PoolUnavailable, NodeNotAvail, PartitionDown, PartitionNodeLimit, PartitionTimeLimit, BadConstraints}

// mostHopefulReason returns the reason to show for a job that can start in none of its partitions: the one that may pass first.
func mostHopefulReason(shapes []classShape) Reason {
	for _, code := range hope {
		for i := range shapes {
			if shapes[i].never.Code == code {
				return shapes[i].never
			}
		}
	}
	return Reason{BadConstraints, "it names no partition"}
}

// reason is what Decisions say of a waiting job.
func (d *Decisions) reason(j *job) Reason {
	switch {
	case j.Keep != nil:
		return j.why
	case j.Cleaning:
		return j.shownOr(Cleaning)
	case j.Held == 1:
		return j.shownOr(HeldUser)
	case j.Held != 0:
		return j.shownOr(HeldAdmin)
	case j.wake != 0 && j.wake == j.deferred:
		return j.Shown
	case j.wake != 0 && j.wake == j.RetryAt:
		return j.shownOr(Backoff)
	case j.wake != 0:
		return Reason{BeginTime, fmt.Sprintf("starts no earlier than %s", j.BeginAt.Stamp())}
	}
	if w := d.view.boots[j.ID]; w != nil {
		return w.reason()
	}
	c := j.class
	if !c.verdict.known {
		return j.Shown // The pass stopped before its turn.
	}
	if c.verdict.quota && c.reasonOf(j) == c.verdict.rest && c.verdict.tells(j.Shown) {
		return j.Shown // What was in use when it was written.
	}
	return c.reasonOf(j)
}

// reasonOf is the verdict on one of its jobs.
func (c *class) reasonOf(j *job) Reason {
	if c.cursor < len(c.queue) && c.queue[c.cursor] == j {
		return c.verdict.first
	}
	return c.verdict.rest
}

// shownOr returns the job's shown reason if it has this code, and else the bare code. That keeps the message of
// whoever held the job.
func (j *job) shownOr(code Code) Reason {
	if j.Shown.Code == code {
		return j.Shown
	}
	return Reason{Code: code}
}

// Stamp formats a time for messages.
func (t Time) Stamp() string { return time.UnixMilli(int64(t)).UTC().Format("2006-01-02 15:04:05 MST") }
