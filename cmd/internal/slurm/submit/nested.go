package submit

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/proto/stepbinding"
)

// ForNewJob returns the environment without the bindings and step defaults of the job in which the command was called. They describe
// other devices than the new job gets.
func ForNewJob(environ []string) []string {
	environ = WithoutStepBinding(environ)
	if variable(environ, "SLURM_JOB_ID") == "" {
		return environ
	}
	var stepDefaults []string
	for _, r := range Sbatch.rows() {
		describesResources := r.scope&perStepPart != 0
		if Sbatch.isIn(r.passedToSteps) && describesResources {
			stepDefaults = append(stepDefaults, r.variables(Srun))
		}
	}
	return withoutVariables(environ, stepDefaults)
}

// WithoutStepBinding returns the environment without the variables that report a task's CPU binding.
func WithoutStepBinding(environ []string) []string {
	getenv := func(name string) string { return variable(environ, name) }
	return withoutVariables(environ, stepbinding.Variables(getenv))
}

func variable(environ []string, name string) string {
	for _, pair := range environ {
		if key, value, _ := strings.Cut(pair, "="); key == name {
			return value
		}
	}
	return ""
}

func withoutVariables(environ, names []string) []string {
	return slices.DeleteFunc(slices.Clone(environ), func(pair string) bool {
		name, _, _ := strings.Cut(pair, "=")
		return slices.Contains(names, name)
	})
}
