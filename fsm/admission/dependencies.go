package admission

import (
	"fmt"
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dependency"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// MaxDependencies bounds the conditions of a job: they are looked at whenever one of them changes.
const MaxDependencies = 1000

// CheckDependencies says what is wrong with what a job depends on, and what its user should know.
func CheckDependencies(v *state.View, all []*apiv1.Dependency) (*apiv1.ErrorDetail, []string) {
	if len(all) > MaxDependencies {
		return txn.Refuse("DEPENDENCY_INVALID", "dependency", "depends on %d jobs; at most %d are possible: submit those as an array and depend on that",
			len(all), MaxDependencies), nil
	}
	var gone []string
	for _, d := range all {
		c := dependency.Of(d)
		singleton := c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON
		switch {
		case c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_UNSPECIFIED, singleton != (c.Job == 0),
			c.DelayS != 0 && c.Kind != apiv1.DependencyKind_DEPENDENCY_KIND_AFTER, c.One && (singleton || c.Element > indexes.Most):
			return txn.Refuse("DEPENDENCY_INVALID", "dependency", "%q is no dependency: a kind and a job are needed, and only \"after\" has a time", c), nil
		}
		if singleton {
			continue
		}
		other := v.Job(c.Job)
		if c.One && other != nil && !everHad(other, c.Element) {
			return txn.Refuse("DEPENDENCY_INVALID", txn.JobSubject(c.Job), "job %d has no element %d", c.Job, c.Element), nil
		}
		if other == nil && v.ArrayUse(c.Job) == (state.ArrayUse{}) {
			gone = append(gone, fmt.Sprint(c.Job))
		}
	}
	if len(gone) == 0 {
		return nil, nil
	}
	return nil, []string{fmt.Sprintf("job %s is unknown or has been purged: the dependency on it is ignored", strings.Join(gone[:min(len(gone), 10)], ", "))}
}

// everHad reports whether the array that a record belongs to was submitted with an element.
func everHad(job *apiv1.Job, element uint32) bool {
	set, err := indexes.Read(job.Spec.Array)
	return err == nil && set.Contains(element)
}
