package bench

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/muster-hpc/muster/cmd/internal/config"
)

const (
	// containerTargetMS is the most that a cached image may add to a step.
	containerTargetMS = 150
	// fillerBytes is the size of the files that make an image large: about the mean in a Python environment.
	fillerBytes = 32 << 10
	// stepsPerRun is how many steps of each kind one run takes the median of.
	stepsPerRun = 10
)

// container measures the same static program as a plain step and in a cached small and large image, in a new job and in an
// allocation. The kinds take turns, so that a change of the machine's load affects all alike.
func container(ctx context.Context, r *run) error {
	largeMB, err := config.ParseMemory(r.Bytes)
	if err != nil {
		return fmt.Errorf("the size of the large image: %w", err)
	}
	program, err := r.find("scontrol")
	if err != nil {
		return err
	}
	small, err := r.buildImage(ctx, "small", program, 0)
	if err != nil {
		return err
	}
	large, err := r.buildImage(ctx, "large", program, int(largeMB<<20/fillerBytes))
	if err != nil {
		return err
	}
	kinds := []stepKind{
		{"plain", []string{program, "--version"}},
		{"small_image", []string{"--container-image=" + small, "/bin/scontrol", "--version"}},
		{"large_image", []string{"--container-image=" + large, "/bin/scontrol", "--version"}},
	}
	if err := r.compareSteps(ctx, "job", []string{"-w", "n1"}, kinds); err != nil {
		return err
	}
	const jobName = "container-steps"
	if _, _, err := r.command(ctx, "salloc", "-w", "n1", "--no-shell", "-J", jobName); err != nil {
		return err
	}
	_, listed, err := r.command(ctx, "squeue", "-h", "-n", jobName, "-o", "%i")
	if err != nil {
		return err
	}
	var job uint32
	if _, err := fmt.Sscan(listed, &job); err != nil {
		return fmt.Errorf("find the allocation: %w", err)
	}
	return r.compareSteps(ctx, "step", []string{fmt.Sprintf("--jobid=%d", job)}, kinds)
}

// stepKind is a name and arguments of srun.
type stepKind struct {
	name string
	args []string
}

// compareSteps reports the time of each kind, and what each adds to the first.
func (r *run) compareSteps(ctx context.Context, prefix string, where []string, kinds []stepKind) error {
	for _, kind := range kinds { // fills the cache
		if _, _, err := r.command(ctx, "srun", slices.Concat(where, kind.args)...); err != nil {
			return err
		}
	}
	times, added := make([][]float64, len(kinds)), make([][]float64, len(kinds))
	for repeat := range r.Repeat {
		r.say("%ss with and without a container, run %d of %d", prefix, repeat+1, r.Repeat)
		for i, kind := range kinds {
			took, err := r.times(ctx, stepsPerRun, idleAfter, "srun", slices.Concat(where, kind.args)...)
			if err != nil {
				return err
			}
			times[i] = append(times[i], took)
			added[i] = append(added[i], took-times[0][repeat])
		}
	}
	for i, kind := range kinds {
		r.tell(prefix+"_"+kind.name, "ms", times[i]...)
		if i > 0 {
			r.add(prefix+"_"+kind.name+"_adds", "ms", containerTargetMS, false, added[i])
		}
	}
	return nil
}

// buildImage returns the path of a new squashfs image that has a static program and a number of other files.
func (r *run) buildImage(ctx context.Context, name, program string, files int) (string, error) {
	r.say("building the %s image", name)
	root := filepath.Join(r.dir, name)
	defer os.RemoveAll(root)
	content, err := os.ReadFile(program)
	if err != nil {
		return "", err
	}
	if err := writeWithParents(filepath.Join(root, "bin", filepath.Base(program)), content); err != nil {
		return "", err
	}
	const filesPerDirectory = 100
	for i := range files {
		path := filepath.Join(root, "data", strconv.Itoa(i/filesPerDirectory), strconv.Itoa(i))
		if err := writeWithParents(path, content[i%fillerBytes:][:fillerBytes]); err != nil {
			return "", err
		}
	}
	image := root + ".sqsh"
	pack := exec.CommandContext(ctx, "mksquashfs", root, image, "-quiet", "-no-progress", "-noD", "-noF", "-no-duplicates")
	if output, err := pack.CombinedOutput(); err != nil {
		return "", fmt.Errorf("mksquashfs, from squashfs-tools: %w: %s", err, output)
	}
	return image, nil
}

func writeWithParents(path string, content []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, content, 0o755)
}
