package submit

import "slices"

// IsMustersOwn reports whether an option is one that Slurm lacks, or one for containers, which Slurm leaves to plugins.
func IsMustersOwn(name string) bool {
	return slices.ContainsFunc(table(), func(r *row) bool { return r.name == name && r.extension }) ||
		slices.ContainsFunc(containerRows(), func(r row) bool { return r.name == name })
}
