// Package dependency is how conditions on other jobs are written: "afterok:17:18_3,singleton", in Slurm's words.
//
// The commands read what people write, and fsm keeps in JobStatus.dependency what is left, in the form that Slurm shows: each condition with its
// state behind it, "afterok:17(unfulfilled)". What Write writes Parse reads. The package has no state and does no I/O.
//
// It is not meant for other programs.
package dependency

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Condition is one condition on another job.
type Condition struct {
	// Kind is what must have happened.
	Kind apiv1.DependencyKind
	// Job is the other job; 0 for a singleton.
	Job uint32
	// Element is one element of that array, if One is set.
	Element uint32
	One     bool
	// DelayS is how many seconds after the start of the other job, for kind AFTER.
	DelayS uint32
	// Never: it can't be fulfilled any more.
	Never bool
}

// words are Slurm's, by kind.
var words = map[apiv1.DependencyKind]string{
	apiv1.DependencyKind_DEPENDENCY_KIND_AFTER:               "after",
	apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_ANY:           "afterany",
	apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK:            "afterok",
	apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_NOT_OK:        "afternotok",
	apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING: "aftercorr",
	apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON:           "singleton",
	apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_READY:         "afterready",
	apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_EVALUATIONS:   "aftereval",
}

var kinds = func() map[string]apiv1.DependencyKind {
	m := map[string]apiv1.DependencyKind{}
	for kind, word := range words {
		m[word] = kind
	}
	return m
}()

const (
	waits = "(unfulfilled)"
	never = "(failed)"
	// longest is the most minutes of a delay: a year.
	longest = 366 * 24 * 60
)

// Of returns a dependency as a condition.
func Of(d *apiv1.Dependency) Condition {
	return Condition{Kind: d.GetKind(), Job: d.GetJobId(), Element: d.GetArrayIndex(), One: d != nil && d.ArrayIndex != nil, DelayS: d.GetDelayS()}
}

// IsSingleton reports whether a dependency is on the older jobs of the same name and user.
func IsSingleton(d *apiv1.Dependency) bool {
	return d.GetKind() == apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON
}

// IsOnReadiness reports whether the condition is afterready.
func (c Condition) IsOnReadiness() bool {
	return c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_READY
}

// IsOnEvaluations reports whether the condition is aftereval.
func (c Condition) IsOnEvaluations() bool {
	return c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_EVALUATIONS
}

// Message returns the condition as the API has it.
func (c Condition) Message() *apiv1.Dependency {
	d := &apiv1.Dependency{Kind: c.Kind, JobId: c.Job, DelayS: c.DelayS}
	if c.One {
		d.ArrayIndex = &c.Element
	}
	return d
}

// String writes a condition as people do: "afterok:17_3".
func (c Condition) String() string { return string(c.append(nil)) }

func (c Condition) append(b []byte) []byte {
	b = append(b, words[c.Kind]...)
	if c.Job == 0 {
		return b
	}
	b = strconv.AppendUint(append(b, ':'), uint64(c.Job), 10)
	if c.One {
		b = strconv.AppendUint(append(b, '_'), uint64(c.Element), 10)
	}
	switch {
	case c.DelayS == 0:
	case c.DelayS%60 == 0:
		b = strconv.AppendUint(append(b, '+'), uint64(c.DelayS/60), 10)
	default:
		b = append(strconv.AppendUint(append(b, '+'), uint64(c.DelayS), 10), 's')
	}
	return b
}

// Write writes conditions with their states, divided by "?" if one of them is enough and by "," otherwise.
func Write(all []Condition, anyOf bool) string {
	var b []byte
	for i, c := range all {
		if i > 0 && anyOf {
			b = append(b, '?')
		} else if i > 0 {
			b = append(b, ',')
		}
		b = c.append(b)
		if c.Never {
			b = append(b, never...)
		} else {
			b = append(b, waits...)
		}
	}
	return string(b)
}

// HasFailed reports whether one of the conditions that Write has written can never be fulfilled.
func HasFailed(text string) bool { return strings.Contains(text, never) }

// IsImpossible reports whether the conditions that Write has written can never be fulfilled as a whole.
func IsImpossible(text string) bool {
	hasOpenAlternative := strings.Contains(text, "?") && strings.Contains(text, waits)
	return HasFailed(text) && !hasOpenAlternative
}

// Parse reads conditions; anyOf: one of them is enough. An empty text has none.
func Parse(text string) (all []Condition, anyOf bool, err error) {
	if text == "" {
		return nil, false, nil
	}
	by := ","
	if strings.Contains(text, "?") {
		if strings.Contains(text, ",") {
			return nil, false, errors.New("conditions are divided either by commas (all must hold) or by question marks (one is enough)")
		}
		by, anyOf = "?", true
	}
	all = make([]Condition, 0, strings.Count(text, by)+1)
	for item := range strings.SplitSeq(text, by) {
		if all, err = parse(all, item); err != nil {
			return nil, false, err
		}
	}
	return all, anyOf, nil
}

// parse adds the conditions of an item: "afterok:17:18".
func parse(all []Condition, item string) ([]Condition, error) {
	item, failed := strings.CutSuffix(item, never)
	item = strings.TrimSuffix(item, waits)
	word, jobs, named := strings.Cut(item, ":")
	kind, known := kinds[strings.ToLower(word)]
	switch {
	case !known:
		return nil, fmt.Errorf("%q is no kind of dependency: after, afterany, afterok, afternotok, aftercorr, afterready, aftereval and singleton are", word)
	case kind == apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON:
		if named {
			return nil, errors.New("singleton names no job")
		}
		return append(all, Condition{Kind: kind, Never: failed}), nil
	case !named:
		return nil, fmt.Errorf("%s names no job: write %s:JOBID", word, word)
	}
	for job := range strings.SplitSeq(jobs, ":") {
		c, err := parseJob(kind, job)
		if err != nil {
			return nil, err
		}
		c.Never = failed
		all = append(all, c)
	}
	return all, nil
}

// parseJob reads "17", "17_3", "17_*", and for kind AFTER "17+5".
func parseJob(kind apiv1.DependencyKind, text string) (Condition, error) {
	c := Condition{Kind: kind}
	job, delay, delayed := strings.Cut(text, "+")
	if delayed {
		unit := uint64(60)
		minutes, inSeconds := strings.CutSuffix(delay, "s")
		if inSeconds {
			unit = 1
		}
		n, err := strconv.ParseUint(minutes, 10, 32)
		if err != nil || n*unit > longest*60 || kind != apiv1.DependencyKind_DEPENDENCY_KIND_AFTER {
			return c, fmt.Errorf("%q: only \"after\" has a time behind the job, in minutes", text)
		}
		c.DelayS = uint32(n * unit)
	}
	id, element, one := strings.Cut(job, "_")
	n, err := strconv.ParseUint(id, 10, 32)
	if err != nil || n == 0 {
		return c, fmt.Errorf("%q is no job id", id)
	}
	c.Job = uint32(n)
	if one && element != "*" {
		i, err := strconv.ParseUint(element, 10, 32)
		if err != nil {
			return c, fmt.Errorf("%q is no element of job %d", element, c.Job)
		}
		c.Element, c.One = uint32(i), true
	}
	return c, nil
}
