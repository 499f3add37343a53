package srun

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/job/launch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/request"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const operands = "PROGRAM [ARGUMENTS...] [: [OPTIONS...] PROGRAM [ARGUMENTS...]]..."

// run is one call of srun.
type run struct {
	s       *session.Session
	table   *option.Table
	options *option.Set
	spec    *apiv1.JobSpec
	parts   []*apiv1.StepSpec // further parts of the step (A : B)
	role    *uint32           // index of the role on which the step runs; nil if it names none
	env     []byte
	// variables are set in env, whatever --export says.
	variables map[string]string
	streams   streams
	heard     <-chan os.Signal // nil hears nothing

	wait      time.Duration    // after the first end; 0: for ever
	immediate *time.Duration   // how long to wait for resources; nil: for ever
	multiProg string           // file with the programs of the ranks
	prolog    string           // programs around the step, on this host
	epilog    string           //
	terminal  *launch.Terminal // of rank 0; nil if there is none
	group     *groupRun        // nil unless this runs the step of one replica group
	inherits  inherited
	bindsGPUs bool // a step of the job has GPUs, whether it asks for some or not

	job      uint32 // the enclosing job; 0 outside
	attempt  uint32 // the attempt in which srun runs; 0 if it does not run in that job
	trace    *launch.Trace
	progress launch.Progress
	// expectsAutoResume is set by --auto-resume for a step of an existing job.
	expectsAutoResume bool
}

// Run is the command. It returns the exit code of the tasks, 255 for words that cannot be parsed, and 1 for refusals.
func Run(ctx context.Context, s *session.Session) int {
	table := request.Table(ctx, s, submit.Srun)
	line, words, code, done := request.Parse(ctx, s, table, operands, "Runs a program on all nodes of an allocation, or makes one for it.", request.Allocation)
	switch {
	case done:
		return code
	case listsMPI(line):
		fmt.Fprint(s.Stdout, mpiKinds)
		return 0
	}
	trace := launch.NewTrace(s.Get(launch.TraceVariable), s.Now())
	defer func() { trace.Mark("exit"); trace.Print(s.Stderr, s.Program) }()
	s.Environ = submit.WithoutStepBinding(s.Environ)
	r, err := prepare(s, table, line, words)
	if err != nil {
		return request.Allocation.Say(s, err)
	}
	r.trace = trace
	return r.connect(ctx)
}

// connect opens the cluster, and runs the program there.
func (r *run) connect(ctx context.Context) int {
	s := r.s
	signal.Ignore(syscall.SIGPIPE) // a reader that left is an error of Write, not the end of this process
	cluster, ok := request.Allocation.Open(ctx, s, r.options)
	if !ok {
		return request.ErrorCode(r.s)
	}
	if s.Signals != nil { // only now, so that Ctrl-C ends a wait for the agent
		heard, silence := s.Signals(signalsHeard...)
		defer silence()
		r.heard = heard
	}
	r.trace.Mark("vouched")
	if err := r.killAsTheSiteSays(ctx, cluster); err != nil {
		if r.job != 0 {
			return r.noStep(err)
		}
		submit.Explain(s, string(request.Allocation), err)
		return request.ErrorCode(s)
	}
	r.env = append(r.env, launchAddress(cluster.Controllers())...)
	if r.options.Has("unbuffered") {
		r.env = append(r.env, "SLURM_UNBUFFEREDIO=1\x00"...)
	}
	defer r.terminal.Restore() // also when this panics
	switch {
	case r.options.Has("test-only"):
		return request.WouldTake(ctx, s, cluster, r.submission())
	case r.job != 0:
		return r.step(ctx, cluster, false)
	case r.needsAllocation():
		return r.together(ctx, cluster)
	}
	return r.allocate(ctx, cluster)
}

// killAsTheSiteSays applies the setting kill_on_bad_exit. An srun that runs on a node has it from SLURM_KILL_BAD_EXIT, and need not ask.
func (r *run) killAsTheSiteSays(ctx context.Context, cluster session.Cluster) error {
	if r.options.Has("kill-on-bad-exit") || r.s.Get("SLURMD_NODENAME") != "" {
		return nil
	}
	return r.outlastOutage(ctx, func() error {
		settings, err := fetch.Settings(ctx, cluster, nil)
		if settings.GetKillOnBadExit() {
			r.spec.TaskOptions.KillOnBadExit = true
		}
		return err
	})
}

// launchVariable is environ.LaunchVariable of the agents, which make SLURM_LAUNCH_NODE_IPADDR and SLURM_SRUN_COMM_HOST of it.
const launchVariable = "MUSTER_LAUNCH_ADDRESS"

// launchAddress is a variable with this host's address on the way to the controllers, as a string of an environment; empty
// if the host has none. Connecting a datagram socket sends nothing.
func launchAddress(controllers []string) []byte {
	if len(controllers) == 0 {
		return nil
	}
	conn, err := net.Dial("udp", controllers[0])
	if err != nil {
		return nil
	}
	defer conn.Close()
	host, _, err := net.SplitHostPort(conn.LocalAddr().String())
	if err != nil {
		return nil
	}
	return []byte(launchVariable + "=" + host + "\x00")
}

// lost says why an attachment ended before its step did.
func (r *run) lost(err error) int {
	if left, ok := errors.AsType[*leftError](err); ok {
		return left.code
	}
	switch {
	case errors.Is(err, context.Canceled):
		return 128 + int(syscall.SIGINT)
	case errors.Is(err, syscall.EPIPE):
		return 128 + int(syscall.SIGPIPE)
	}
	r.s.Errorf("%s", r.s.Sentence(err))
	return request.ErrorCode(r.s)
}

// signalsHeard are the signals that srun handles; others act as usual.
var signalsHeard = []os.Signal{
	syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGCONT, syscall.SIGALRM,
}
