package personal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/proto/notation"
)

// slurmTimeout bounds one question to Slurm, whose own default for a message is 10 s.
const slurmTimeout = 30 * time.Second

// forever stands for the time that a job without a limit has left.
const forever = 100 * 365 * 24 * time.Hour

// findSlurmProgram skips Muster's commands of the same name.
func findSlurmProgram(name string) (string, error) {
	for _, dir := range filepath.SplitList(cmp.Or(os.Getenv("PATH"), defaultPath)) {
		program, err := exec.LookPath(filepath.Join(dir, name))
		if target, _ := filepath.EvalSymlinks(program); err == nil && !strings.HasPrefix(filepath.Base(target), "muster-") {
			return program, nil
		}
	}
	return "", fmt.Errorf("PATH has no %s of Slurm; add Slurm's directory to it", name)
}

// slurmCommand returns a command of Slurm itself, which inherits no options from the job.
func slurmCommand(ctx context.Context, name string, args ...string) (*exec.Cmd, error) {
	program, err := findSlurmProgram(name)
	if err != nil {
		return nil, err
	}
	command := exec.CommandContext(ctx, program, args...)
	command.Env = append(environmentWithout(isSlurmOption), "SLURM_TIME_FORMAT=%s")
	return command, nil
}

func askSlurm(ctx context.Context, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, slurmTimeout)
	defer cancel()
	command, err := slurmCommand(ctx, name, args...)
	if err != nil {
		return "", err
	}
	complaint := &subprocess.Tail{Limit: 1000}
	command.Stderr = complaint
	output, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", name, err, strings.TrimSpace(string(complaint.Bytes())))
	}
	return strings.TrimSpace(string(output)), nil
}

// describeJob returns fields of one job in squeue's format, or "" if Slurm no longer lists it. The id of an array's last element selects
// the whole array, so the lines are matched by id.
func describeJob(ctx context.Context, job, format string) (string, error) {
	output, err := askSlurm(ctx, "squeue", "--noheader", "--jobs="+job, "--format=%A "+format)
	if err != nil && !strings.Contains(err.Error(), "Invalid job id") {
		return "", err
	}
	for line := range strings.Lines(output) {
		if fields, isOwn := strings.CutPrefix(strings.TrimSpace(line), job+" "); isOwn {
			return fields, nil
		}
	}
	return "", nil
}

// hasProcesses reports whether a job's steps may still run. Those of a completing job are being killed, or are on a dead node.
func hasProcesses(ctx context.Context, job string) (bool, error) {
	state, err := describeJob(ctx, job, "%T")
	return slices.Contains([]string{"RUNNING", "SUSPENDED", "STOPPED", "SIGNALING", "RESIZING"}, state), err
}

// askTimeLeft goes by the job's end time, which a preemption's grace time moves too.
func askTimeLeft(ctx context.Context, job string) (time.Duration, error) {
	text, err := describeJob(ctx, job, "%e")
	if err != nil || text == "" {
		return 0, err
	}
	if end, err := strconv.ParseInt(text, 10, 64); err == nil {
		return time.Until(time.Unix(end, 0)), nil
	}
	return forever, nil // squeue has several words for that.
}

// allocation is the Slurm job in which the coordinator runs.
type allocation struct {
	job   string
	nodes []string
}

func findAllocation(ctx context.Context) (allocation, error) {
	job := os.Getenv("SLURM_JOB_ID")
	switch {
	case job == "" || os.Getenv("MUSTER_JOB_ID") != "":
		return allocation{}, errors.New("this is no Slurm allocation; run `muster start --submit SCRIPT`, or use salloc")
	case os.Getenv("SLURM_HET_SIZE") != "":
		return allocation{}, errors.New("the allocation is heterogeneous; request all its nodes in one component")
	}
	list, err := describeJob(ctx, job, "%N")
	if err != nil {
		return allocation{}, err
	}
	if list == "" {
		return allocation{}, fmt.Errorf("the Slurm job %s of $SLURM_JOB_ID has no nodes; start a new allocation", job)
	}
	nodes, err := notation.Expand(list)
	return allocation{job, nodes}, err
}

// machine is a node as Slurm knows it. MemoryMB may be less than it has.
type machine struct {
	Address  string
	MemoryMB uint64
}

// findMachines returns the nodes by name. Sites may hide them.
func (a allocation) findMachines(ctx context.Context) map[string]machine {
	machines := map[string]machine{}
	output, _ := askSlurm(ctx, "sinfo", "--noheader", "--all", "--Node", "--nodes="+notation.Fold(a.nodes), "--format=%N %o %m")
	for line := range strings.Lines(output) {
		if fields := strings.Fields(line); len(fields) == 3 {
			m := machine{Address: fields[1]}
			if size, _ := strconv.ParseUint(fields[2], 10, 64); size > 1 { // 1 is the default of a site that does not count memory.
				m.MemoryMB = size
			}
			machines[fields[0]] = m
		}
	}
	return machines
}
