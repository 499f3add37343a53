package records

import (
	"github.com/muster-hpc/muster/proto/dependency"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// HasFailedDependency reports whether what a job depends on can no longer happen.
func HasFailedDependency(s *apiv1.JobStatus) bool {
	return dependency.IsImpossible(s.Dependency)
}
