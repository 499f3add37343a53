package hostrun

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	// generateCDIVariable is set by the chart in pods that run containers and have NVIDIA GPUs.
	generateCDIVariable = "MUSTER_GENERATE_CDI"
	// generateTimeout allows for a driver without persistence mode, which takes seconds for each GPU.
	generateTimeout = 2 * time.Minute
	cdiRemedy       = "install nvidia-container-toolkit-base in the pool's image, mount a specification and name it with the agent's option cdi-dirs, " +
		"or turn runsContainers off"
)

// usualCDIDirs are those that an agent searches by default.
var usualCDIDirs = []string{"/etc/cdi", "/var/run/cdi"}

// describeDriver writes the CDI specification through which jobs' containers get the pod's GPU driver. The machine's own
// specification names paths that the pod does not have. Without one, such a job would start and not find its GPUs.
func (r *runner) describeDriver(ctx context.Context) error {
	if os.Getenv(generateCDIVariable) == "" || r.hasAgentOption("cdi-dirs") || slices.ContainsFunc(usualCDIDirs, hasNVIDIASpec) {
		return nil
	}
	dir := filepath.Join(r.host.Layout.RunDir(), "cdi")
	if err := generateSpec(ctx, filepath.Join(dir, "nvidia.yaml")); err != nil {
		return fmt.Errorf("jobs' containers would get no GPU driver: %w; %s", err, cdiRemedy)
	}
	r.defaultAgentOption("cdi-dirs", strings.Join(usualCDIDirs, ",")+","+dir)
	return nil
}

func hasNVIDIASpec(dir string) bool {
	found, _ := filepath.Glob(filepath.Join(dir, "*nvidia*")) // the pattern is valid
	return len(found) > 0
}

func generateSpec(ctx context.Context, path string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, generateTimeout)
	defer cancel()
	generate := exec.CommandContext(ctx, "nvidia-ctk", "cdi", "generate", "--output="+path)
	if libraries := mountedDriverDir + "/lib64"; exists(libraries + "/libcuda.so.1") {
		generate.Args = append(generate.Args, "--library-search-path="+libraries)
	}
	generate.Stderr = os.Stderr // The end of the log is quoted if the pod fails.
	if err := generate.Run(); err != nil {
		return fmt.Errorf("nvidia-ctk cdi generate: %w", err)
	}
	return os.Chmod(path, 0o644) // Containers are made with their users' rights.
}
