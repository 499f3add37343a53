package records

import (
	"github.com/muster-hpc/muster/proto/dependency"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// HasFailedDependency reports whether what a job depends on can no longer happen.
func HasFailedDependency(s *apiv1.JobStatus) bool {
	if s.Dependency == "" {
		return false
	}
	all, anyOf, err := dependency.Parse(s.Dependency)
	never := 0
	for _, c := range all {
		if c.Never {
			never++
		}
	}
	return err == nil && never > 0 && (!anyOf || never == len(all))
}
