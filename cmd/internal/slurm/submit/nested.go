package submit

import (
	"slices"
	"strings"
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

// WithoutStepBinding returns the environment without the variables that report a task's CPU binding. SLURM_CPU_BIND is both such
// a report and the default of --cpu-bind: it stays if it is not the sum of the reported parts, because then the user set it.
func WithoutStepBinding(environ []string) []string {
	names := []string{"SLURM_CPU_BIND_VERBOSE", "SLURM_CPU_BIND_TYPE", "SLURM_CPU_BIND_LIST"}
	reported := variable(environ, names[0]) + "," + variable(environ, names[1]) + variable(environ, names[2])
	if variable(environ, "SLURM_CPU_BIND") == reported {
		names = append(names, "SLURM_CPU_BIND")
	}
	return withoutVariables(environ, names)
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
