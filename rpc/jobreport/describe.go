package jobreport

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
	"github.com/muster-hpc/muster/proto/suspension"
)

// StepTime writes for how long a step has run, as sacct counts it; empty if it has not started.
func StepTime(s *apiv1.Step, attempts []*apiv1.Attempt, now time.Time, format func(time.Duration) string) string {
	if s.StartTime == nil {
		return ""
	}
	var attempt *apiv1.Attempt
	for _, a := range attempts {
		if a.Number == s.Attempt {
			attempt = a
		}
	}
	return format(suspension.Elapsed(suspension.OfStep(s, attempt), now))
}

// StepEnd sums up the exits of a step that are not 0.
func StepEnd(s *apiv1.Step) string {
	var parts []string
	for _, e := range s.Exits {
		if e.Code == 0 && e.Signal == 0 && e.LaunchError == "" {
			continue
		}
		who := fmt.Sprintf("task %d", e.FirstRank)
		if e.Count > 1 {
			who = fmt.Sprintf("tasks %d-%d", e.FirstRank, e.FirstRank+e.Count-1)
		}
		what := cmp.Or(e.LaunchError, fmt.Sprintf("exit %d:%d", e.Code, e.Signal))
		if parts = append(parts, who+": "+what); len(parts) == 3 {
			parts = append(parts, "…")
			break
		}
	}
	if s.EndSentence != "" {
		parts = append([]string{s.EndSentence}, parts...)
	}
	return strings.Join(parts, "; ")
}

// Restarts says how often a job was restarted, and why. A pending restart is named separately.
func Restarts(st *apiv1.JobStatus) string {
	if st.Restarts == 0 {
		return "never restarted"
	}
	done := min(st.Restarts, max(st.Attempt, 1)-1)
	text := fmt.Sprintf("restarted %d times", done)
	switch done {
	case 0:
		text = "not restarted yet"
	case 1:
		text = "restarted once"
	}
	if done < st.Restarts {
		text += ", restart pending"
	}
	var classes []string
	for _, c := range st.RestartsByClass {
		classes = append(classes, fmt.Sprintf("%s %d", className(c.Failure), c.Count))
	}
	if len(classes) > 0 {
		text += ": " + strings.Join(classes, ", ")
	}
	if st.StalledRestarts > 0 {
		text += fmt.Sprintf("; %d in a row without progress", st.StalledRestarts)
	}
	return text
}

// Recovery says how a job survives failures. formatTime writes seconds.
func Recovery(sp *apiv1.JobSpec, formatTime func(uint32) string) string {
	text := "never restarts"
	switch {
	case policy.Acts(sp, policy.Crash):
		text = "auto-resume: restarts after any failure, and is held only if that does not help"
	case policy.Observes(sp):
		text = "observing: requeued after a node failure or preemption, and records what auto-resume would do"
	case policy.Applies(sp):
		text = "auto-resume, but its policy does not restart it after a crash"
	case sp.AutomaticRecovery && sp.Requeue:
		text = "automatic: self-fences on a node that loses contact, restarts elsewhere"
	case sp.Requeue:
		text = "requeued after a node failure or preemption"
	}
	p := sp.Recovery
	for _, r := range p.GetRules() {
		text += fmt.Sprintf("; %s: %s", className(r.Failure), optionWord(r.Action.String(), "RECOVERY_ACTION_"))
		if r.Tries > 0 {
			text += fmt.Sprintf(" (%d times)", r.Tries)
		}
	}
	if p.GetSpares() > 0 {
		text += fmt.Sprintf("; spare nodes: %d", p.Spares)
	}
	if p.GetSparePercent() > 0 {
		text += fmt.Sprintf("; spare nodes: %d %%", p.SparePercent)
	}
	if p.GetGroupSize() > 0 {
		text += fmt.Sprintf("; nodes per replica group: %d", p.GroupSize)
	}
	if p.GetElastic() != nil {
		text += "; elastic"
	}
	if mb := sp.Checkpoint.GetLocalDirMb(); mb > 0 {
		text += fmt.Sprintf("; local directory: %d MiB", mb)
	}
	if h := p.GetHang(); h != nil && h.TimeoutS > 0 {
		text += "; hang timeout: " + formatTime(h.TimeoutS) + " without progress"
	} else if h.GetNeedsTwoSignals() {
		text += "; hang detection: no progress and no work"
	} else if h != nil {
		text += "; hang timeout: auto"
	}
	if pattern := p.GetHang().GetProgressPattern(); pattern != "" {
		text += fmt.Sprintf("; progress pattern: %#q", pattern)
	}
	if pattern := p.GetHang().GetFailurePattern(); pattern != "" {
		text += fmt.Sprintf("; failure pattern: %#q", pattern)
	}
	return text
}

// Request writes a request in words.
func Request(q *apiv1.ResourceRequest) string {
	var parts []string
	if len(q.GetComponents()) > 0 {
		for _, component := range q.Components {
			parts = append(parts, Request(component))
		}
		return strings.Join(parts, " : ")
	}
	add := func(n uint64, format string) {
		if n > 0 {
			parts = append(parts, fmt.Sprintf(format, n))
		}
	}
	if q.GetNodesMax() > q.GetNodesMin() {
		parts = append(parts, fmt.Sprintf("%d-%d nodes", q.NodesMin, q.NodesMax))
	} else {
		add(uint64(q.GetNodesMin()), "nodes: %d")
	}
	add(uint64(q.GetNtasks()), "tasks: %d")
	add(uint64(q.GetNtasksPerNode()), "tasks per node: %d")
	add(uint64(q.GetCpusPerTask()), "CPUs per task: %d")
	gpu := strings.TrimSpace(q.GetGpuType() + " GPUs")
	add(uint64(q.GetGpusPerNode()), gpu+" per node: %d")
	add(uint64(q.GetGpusTotal()), gpu+": %d")
	add(uint64(q.GetGpusPerTask()), gpu+" per task: %d")
	add(q.GetMemoryPerNodeMb(), "MiB per node: %d")
	add(q.GetMemoryPerCpuMb(), "MiB per CPU: %d")
	add(q.GetMemoryPerGpuMb(), "MiB per GPU: %d")
	if q.GetExclusive() {
		parts = append(parts, "whole nodes")
	}
	return strings.Join(parts, ", ")
}

// className spells a failure class as --on-failure does.
func className(class apiv1.FailureClass) string { return optionWord(class.String(), "FAILURE_CLASS_") }

func optionWord(enumName, prefix string) string {
	word := strings.TrimPrefix(enumName, prefix)
	if word == "UNSPECIFIED" {
		return ""
	}
	return strings.ReplaceAll(strings.ToLower(word), "_", "-")
}
