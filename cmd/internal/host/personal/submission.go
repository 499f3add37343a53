package personal

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// queuedFile lists the Slurm jobs that were submitted for a run directory.
const queuedFile = "slurm-jobs"

// submission is how Submit has called Slurm's sbatch, so that an allocation can repeat the call.
type submission struct {
	// Sbatch are the options. The last is --wrap.
	Sbatch  []string `json:"sbatch"`
	WorkDir string   `json:"work_dir"`
	// Environ is that of the login host. An allocation's own has values that end with it, such as its TMPDIR.
	Environ        []string `json:"environ"`
	IsArray        bool     `json:"is_array"`
	MaxAllocations int      `json:"max_allocations"`
}

func (s *submission) write(path string) error {
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return atomicfile.WriteDurable(path, text, 0o600)
}

func (s *submission) read(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, s)
}

func (s *submission) sbatch(ctx context.Context, more ...string) (*exec.Cmd, error) {
	command, err := slurmCommand(ctx, "sbatch", slices.Concat(s.Sbatch, more)...)
	if err == nil {
		command.Dir, command.Env = s.WorkDir, s.Environ
	}
	return command, err
}

var submittedJob = lazyregexp.New(`(?m)^(?:Submitted batch job )?(\d+)(?:$|;| on cluster)`)

// noteQueued records the job that sbatch's output names. With --quiet it names none.
func noteQueued(submissionFile, output string) (job string, err error) {
	if match := submittedJob.FindStringSubmatch(output); match != nil {
		job = match[1]
		_, err = appendJob(filepath.Join(filepath.Dir(submissionFile), queuedFile), job)
	}
	return job, err
}

// appendJob adds a job to the list in a file, and returns the list's length.
func appendJob(path, job string) (count int, _ error) {
	file, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, err
	}
	_, err = fmt.Fprintln(file, job)
	if err := errors.Join(err, file.Close()); err != nil {
		return 0, err
	}
	list, err := os.ReadFile(path)
	return len(strings.Fields(string(list))), err
}

// Continue queues the next allocation of a submitted run, after Start has returned ExitUnfinished. ctx may have ended by then.
func Continue(ctx context.Context, o Options) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*slurmTimeout)
	defer cancel()
	if _, err := continueRun(ctx, o, os.Getenv("SLURM_JOB_ID")); err != nil {
		return fmt.Errorf("the run stops here: %w; repeat muster start --submit to continue it", err)
	}
	return nil
}

// continueRun requeues the Slurm job, which keeps its id, or submits a successor where that is forbidden.
func continueRun(ctx context.Context, o Options, job string) (isRequeued bool, _ error) {
	var s submission
	if err := s.read(o.Submission); err != nil {
		return false, err
	}
	// Slurm would requeue a cancelled job too.
	state, err := describeJob(ctx, job, "%T %r")
	if err != nil {
		return false, err
	}
	if !strings.HasPrefix(state, "RUNNING ") && !strings.HasSuffix(state, " TimeLimit") {
		say("Slurm has cancelled or requeued job %s, so no further allocation is requested", job)
		return false, nil
	}
	used, err := appendJob(filepath.Join(o.Dir, strings.TrimSuffix(filepath.Base(o.Submission), ".json")+".used"), job)
	if err != nil {
		return false, err
	}
	if used >= s.MaxAllocations {
		return false, fmt.Errorf("it has reached --max-allocations=%d", s.MaxAllocations)
	}
	var successor []string
	name := job
	if s.IsArray { // The plain id of an array's last element would select the whole array.
		if name, err = describeJob(ctx, job, "%i"); err != nil {
			return false, err
		}
		successor = append(successor, "--array="+filepath.Base(o.Dir))
	}
	say("queueing allocation %d of at most %d", used+1, s.MaxAllocations)
	if _, refusal := askSlurm(ctx, "scontrol", "requeue", name); refusal == nil {
		return true, nil
	}
	// A requeue signals the job's processes, so it may have killed the scontrol that asked for it.
	if now, err := describeJob(ctx, job, "%T %r"); err != nil || now != state && !strings.HasSuffix(now, " TimeLimit") {
		return err == nil, err
	}
	return false, s.queueSuccessor(ctx, o.Submission, append(successor, "--dependency=afterany:"+name))
}

func (s *submission) queueSuccessor(ctx context.Context, file string, options []string) error {
	command, err := s.sbatch(ctx, options...)
	if err != nil {
		return err
	}
	output, err := command.CombinedOutput()
	if err != nil {
		return fmt.Errorf("the job may not be requeued, and sbatch failed (%w): %s", err, strings.TrimSpace(string(output)))
	}
	job, err := noteQueued(file, string(output))
	say("this job may not be requeued, so the run continues as the Slurm job %s", job)
	return err
}
