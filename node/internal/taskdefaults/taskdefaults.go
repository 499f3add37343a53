package taskdefaults

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/node/environ"
)

// searchPaths are the lists of directories that are merged. Every submission has a PATH, so a mere default would never apply.
var searchPaths = []string{"PATH", "LD_LIBRARY_PATH", "LIBRARY_PATH", "CPATH", "PYTHONPATH"}

// nodeValuePrefix begins a copy of a variable whose value differs between nodes, such as a scratch directory. While the two are
// equal, the user has not changed the variable, and each node replaces it with its own default.
const nodeValuePrefix = "MUSTER_NODE_VALUE_"

// Apply returns submitted with the defaults that it lacks. Entries are NAME=value, and the last value of a name counts.
func Apply(submitted, defaults []string) []string {
	if len(defaults) == 0 {
		return submitted
	}
	merged := slices.Clone(submitted)
	for _, entry := range defaults {
		name, value, _ := strings.Cut(entry, "=")
		own, isSet := environ.Lookup(submitted, name)
		nodeValue, isPerNode := environ.Lookup(submitted, nodeValuePrefix+name)
		switch {
		case !isSet, strings.HasPrefix(name, nodeValuePrefix), isPerNode && own == nodeValue:
			merged = append(merged, entry)
		case slices.Contains(searchPaths, name) && !isPerNode: // Otherwise `module purge` would be undone.
			merged = append(merged, name+"="+mergePaths(own, value))
		}
	}
	return merged
}

// AddArray gives the finished environments of a job that is no array the defaults' SLURM_ARRAY_ variables. Those describe the
// element of a Slurm array in which the cluster runs.
func AddArray(environments [][]string, defaults []string) {
	array := slices.DeleteFunc(slices.Clone(defaults), func(entry string) bool { return !strings.HasPrefix(entry, "SLURM_ARRAY_") })
	for i, environment := range environments {
		for _, entry := range array {
			name, _, _ := strings.Cut(entry, "=")
			if _, isSet := environ.Lookup(environment, name); !isSet {
				environments[i] = append(environments[i], entry)
			}
		}
	}
}

// mergePaths inserts each missing directory of the node before those that the node searches later. So an image's /opt/conda/bin
// comes before /usr/bin, and after a virtual environment that the user has activated.
func mergePaths(own, node string) string {
	var dirs []string
	if own != "" {
		dirs = strings.Split(own, ":")
	}
	nodeDirs := strings.Split(node, ":")
	for i, dir := range nodeDirs {
		if dir == "" || slices.Contains(dirs, dir) {
			continue
		}
		at := slices.IndexFunc(dirs, func(present string) bool { return slices.Contains(nodeDirs[i+1:], present) })
		if at < 0 {
			at = len(dirs)
		}
		dirs = slices.Insert(dirs, at, dir)
	}
	return strings.Join(dirs, ":")
}
