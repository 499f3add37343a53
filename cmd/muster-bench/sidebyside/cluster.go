package sidebyside

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The declared hardware of both clusters.
const (
	nodeCount   = 4
	cpusPerNode = 16
	gpusPerNode = 8
)

// commandTimeout ends a command that hangs. The slowest, Slurm's squeue on the long queue, takes about 15 s.
const commandTimeout = 5 * time.Minute

// commandNames are the commands that the rows run.
var commandNames = []string{"sbatch", "sinfo", "squeue", "srun"}

// cluster is a running cluster of either contender.
type cluster struct {
	// commands maps each of commandNames, and the command of ownListing, to its program.
	commands map[string]string
	// ownListing is the contender's own command line for listing the queue.
	ownListing string
	env        []string
	dir        string
	api        apiClient
	stop       func() error
	// queued is the number of held jobs that were submitted so far.
	queued int
}

// apiClient submits held jobs through a contender's API.
type apiClient interface {
	// submitSingly submits one job per call, from several callers, until either limit is reached.
	submitSingly(ctx context.Context, maxJobs int, maxTime time.Duration) (jobs int, took time.Duration, err error)
	// submitBulk submits separate jobs in the fastest way that the API has.
	submitBulk(ctx context.Context, jobs int) error
}

// runCommand runs a command line and returns its output and the time from exec to exit.
func (c *cluster) runCommand(ctx context.Context, line string) (output string, took time.Duration, err error) {
	words := strings.Fields(line)
	return c.runProgram(ctx, commandTimeout, c.commands[words[0]], words[1:]...)
}

func (c *cluster) runProgram(ctx context.Context, timeout time.Duration, program string, args ...string) (string, time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var stdout, stderr bytes.Buffer
	command := exec.CommandContext(ctx, program, args...)
	command.Env = c.env
	command.Dir = c.dir
	command.Stdout = &stdout
	command.Stderr = &stderr
	// Slurm's srun has a helper process that shares its output.
	command.WaitDelay = time.Second
	begin := time.Now()
	err := command.Run()
	took := time.Since(begin)
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		return "", 0, fmt.Errorf("%s: %w %s", command, err, bytes.TrimSpace(stderr.Bytes()))
	}
	return stdout.String(), took, nil
}

// timeCommand runs a command line several times, checks each output, and returns the times in milliseconds.
func (c *cluster) timeCommand(ctx context.Context, line string, runs int, check func(output string) error) ([]float64, error) {
	var times []float64
	for range runs {
		output, took, err := c.runCommand(ctx, line)
		if err != nil {
			return nil, err
		}
		if err := check(output); err != nil {
			return nil, fmt.Errorf("%s: %w", line, err)
		}
		times = append(times, float64(took)/float64(time.Millisecond))
	}
	return times, nil
}

// timeListing times a command line that prints a header and a line for each queued job.
func (c *cluster) timeListing(ctx context.Context, line string, runs int) ([]float64, error) {
	return c.timeCommand(ctx, line, runs, func(output string) error {
		const headerLines = 1
		if listed := countLines(output) - headerLines; listed != c.queued {
			return fmt.Errorf("%d of %d jobs are listed", listed, c.queued)
		}
		return nil
	})
}

// fillQueue submits held jobs until the queue has the given length.
func (c *cluster) fillQueue(ctx context.Context, length int) error {
	if err := c.api.submitBulk(ctx, length-c.queued); err != nil {
		return err
	}
	c.queued = length
	return nil
}

// confirmSubmitted checks that the queue has grown by exactly the given number of jobs.
func (c *cluster) confirmSubmitted(ctx context.Context, jobs int) error {
	c.queued += jobs
	output, _, err := c.runCommand(ctx, "squeue -h -t PENDING -o %i")
	if err != nil {
		return err
	}
	if listed := countLines(output); listed != c.queued {
		return fmt.Errorf("%d submissions were acknowledged, but squeue lists %d pending jobs", c.queued, listed)
	}
	return nil
}

func countLines(text string) int {
	return strings.Count(text, "\n")
}

// parseJobID reads the output of sbatch.
func parseJobID(output string) (int, error) {
	number, found := strings.CutPrefix(strings.TrimSpace(output), "Submitted batch job ")
	id, err := strconv.Atoi(number)
	if !found || err != nil {
		return 0, fmt.Errorf("expected a job id, got %q", output)
	}
	return id, nil
}

// neutralEnvironment returns the caller's environment without PATH and without the variables that would point a command
// to another cluster or change its options.
func neutralEnvironment() []string {
	prefixes := []string{"PATH=", "MUSTER_", "SLURM_", "SBATCH_", "SINFO_", "SQUEUE_", "SRUN_"}
	return slices.DeleteFunc(os.Environ(), func(variable string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(variable, prefix) })
	})
}
