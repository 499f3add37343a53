package hostrun

import (
	"os"
	"slices"
	"strings"
)

// Lists of the variables that jobs get, with commas between the names. Tasks get no variable that is not listed: a pod may have
// credentials that neither the image nor the chart knows of.
const (
	// imageListVariable is set by `make image`.
	imageListVariable = "MUSTER_IMAGE_VARIABLES"
	// podListVariable is set by the chart. There, "-NAME" withholds a variable.
	podListVariable = "MUSTER_POD_VARIABLES"
)

var (
	// agentPrefixes and agentVariables configure the daemons, describe their user, or select the devices of the whole pod.
	agentPrefixes  = []string{"MUSTER_", "SLURM_", "OTEL_"}
	agentVariables = []string{
		"HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY", "GOMAXPROCS", "GOMEMLIMIT", "GOGC", "GODEBUG",
		"HOME", "USER", "LOGNAME", "SHELL", "PWD", "NVIDIA_VISIBLE_DEVICES", "MELLANOX_VISIBLE_DEVICES",
	}
)

// listTaskVariables returns the names of the container's variables that are defaults for its tasks.
func listTaskVariables(getenv func(string) string) []string {
	listed := strings.Split("PATH,LD_LIBRARY_PATH,"+getenv(imageListVariable)+","+getenv(podListVariable), ",")
	var names []string
	for _, name := range listed {
		isWithheld := strings.HasPrefix(name, "-") || slices.Contains(listed, "-"+name)
		if name != "" && !isWithheld && !belongsToAgent(name) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

func belongsToAgent(name string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	return slices.ContainsFunc(agentPrefixes, hasPrefix) || slices.Contains(agentVariables, strings.ToUpper(name))
}

// mountedDriverDir is where GKE mounts NVIDIA's driver. Unlike NVIDIA's runtime, it leaves finding the files to the image.
const mountedDriverDir = "/usr/local/nvidia"

// searchMountedDriver lets the GPU probe and tasks find a driver in dir, if there is one.
func searchMountedDriver(dir string) error {
	for name, subdir := range map[string]string{"PATH": dir + "/bin", "LD_LIBRARY_PATH": dir + "/lib64"} {
		path := os.Getenv(name)
		if !exists(subdir) || slices.Contains(strings.Split(path, ":"), subdir) {
			continue
		}
		if err := os.Setenv(name, strings.TrimPrefix(path+":"+subdir, ":")); err != nil {
			return err
		}
	}
	return nil
}
