package sidebyside

import (
	"context"
	_ "embed"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
)

const (
	// slurmThreads is how many threads call Slurm's C library. Its controller serialises submissions,
	// so more only contend: 64 threads are a third slower.
	slurmThreads = 8
	// slurmFillTimeout ends the filling of a queue that does not advance. 100,000 jobs take about two minutes.
	slurmFillTimeout = time.Hour
)

//go:embed libslurm/submit.c
var submitterSource string

// compileSubmitter compiles libslurm/submit.c into dir and returns the program.
func compileSubmitter(ctx context.Context, dir string) (string, error) {
	compiler, err := exec.LookPath("cc")
	if err != nil {
		return "", fmt.Errorf("%w: the C compiler cc; on Debian, run `apt-get install gcc libc6-dev libslurm-dev`", slurmpeer.ErrMissing)
	}
	program := filepath.Join(dir, "submit")
	command := exec.CommandContext(ctx, compiler, "-O2", "-pthread", "-o", program, "-x", "c", "-", "-lslurm")
	command.Stdin = strings.NewReader(submitterSource)
	output, err := command.CombinedOutput()
	if err == nil {
		return program, nil
	}
	if strings.Contains(string(output), ".h: No such file") || strings.Contains(string(output), ".h' file not found") {
		return "", fmt.Errorf("%w: the headers of Slurm's C library; on Debian, run `apt-get install libc6-dev libslurm-dev`", slurmpeer.ErrMissing)
	}
	return "", fmt.Errorf("compile the client of Slurm's C library: %w\n%s", err, output)
}

// slurmAPI submits through Slurm's C library.
type slurmAPI struct {
	cluster   *cluster
	submitter string
}

func (s slurmAPI) submitSingly(ctx context.Context, maxJobs int, maxTime time.Duration) (jobs int, took time.Duration, err error) {
	output, _, err := s.cluster.runProgram(ctx, maxTime+commandTimeout, s.submitter,
		strconv.Itoa(slurmThreads), strconv.Itoa(maxJobs), strconv.FormatInt(maxTime.Milliseconds(), 10))
	if err != nil {
		return 0, 0, err
	}
	if _, err := fmt.Sscan(output, &jobs, &took); err != nil {
		return 0, 0, fmt.Errorf("read the result %q of the C client: %w", output, err)
	}
	return jobs, took, nil
}

// submitBulk submits one job per call: Slurm's API has no call for many separate jobs.
func (s slurmAPI) submitBulk(ctx context.Context, jobs int) error {
	submitted, _, err := s.submitSingly(ctx, jobs, slurmFillTimeout)
	if err == nil && submitted != jobs {
		return fmt.Errorf("only %d of %d jobs were submitted within %v", submitted, jobs, slurmFillTimeout)
	}
	return err
}
