package stepbinding

const (
	whole   = "SLURM_CPU_BIND"
	verbose = "SLURM_CPU_BIND_VERBOSE"
	kind    = "SLURM_CPU_BIND_TYPE"
	list    = "SLURM_CPU_BIND_LIST"
)

// Variables returns the names of the variables that report a binding in an environment.
//
// SLURM_CPU_BIND is both such a report and the default of srun --cpu-bind. It counts as a report only if it is the concatenation of
// the reported parts; otherwise the user set it.
func Variables(getenv func(name string) string) []string {
	names := []string{verbose, kind, list}
	reported := getenv(verbose) + "," + getenv(kind) + getenv(list)
	if getenv(whole) == reported {
		names = append(names, whole)
	}
	return names
}
