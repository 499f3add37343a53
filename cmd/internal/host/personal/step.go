package personal

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"
)

// stepExitTimeout covers the members' own shutdown. srun would wait for a dead node until Slurm has noticed it.
const stepExitTimeout = 15 * time.Second

// step is the srun that runs the members.
type step struct {
	srun   *exec.Cmd
	orders io.WriteCloser
	// controllers gets each controller once.
	controllers chan controller
	// ending is closed when a member has got SIGTERM, and exited when srun is gone.
	ending, exited chan struct{}
}

// launchStep gives one task on each node everything that the allocation has there. Neither a dead node nor a member's exit ends the others.
func launchStep(a allocation, binDir, planDir string) (*step, error) {
	count := strconv.Itoa(len(a.nodes))
	srun, err := slurmCommand(context.Background(), "srun", "--jobid="+a.job, "--job-name=muster", "--nodes="+count, "--ntasks="+count,
		"--ntasks-per-node=1", "--overlap", "--whole", "--mem=0", "--cpu-bind=none", "--mpi=none", "--export=ALL", "--input=all",
		"--no-kill", "--kill-on-bad-exit=0", "--wait=0", "--quiet", filepath.Join(binDir, "muster"), "start-member", planDir)
	if err != nil {
		return nil, err
	}
	s := &step{srun: srun, controllers: make(chan controller, controllerCount), ending: make(chan struct{}), exited: make(chan struct{})}
	srun.Stderr, srun.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Setpgid: true} // Ctrl-C is for the coordinator.
	if s.orders, err = srun.StdinPipe(); err != nil {
		return nil, err
	}
	reports, err := srun.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := srun.Start(); err != nil {
		return nil, err
	}
	go func() {
		defer close(s.exited)
		s.readReports(reports)
		_ = srun.Wait() // It has said what went wrong.
	}()
	return s, nil
}

func (s *step) readReports(from io.Reader) {
	noteEnding := sync.OnceFunc(func() { close(s.ending) })
	for lines := bufio.NewScanner(from); lines.Scan(); {
		var r report
		switch {
		case json.Unmarshal(lines.Bytes(), &r) != nil: // A site's task prolog may print.
		case r.Controller != nil:
			s.controllers <- *r.Controller
		case r.IsEnding:
			noteEnding()
		}
	}
}

var errStepEnded = errors.New("the Slurm step with Muster's daemons has ended; its messages are above")

// awaitControllers returns the API addresses that the members have chosen.
func (s *step) awaitControllers(ctx context.Context) (addresses []string, _ error) {
	for len(addresses) < controllerCount {
		select {
		case c := <-s.controllers:
			addresses = append(addresses, c.API)
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for the first nodes: %w", context.Cause(ctx))
		}
	}
	slices.Sort(addresses)
	return addresses, nil
}

func (s *step) send(o order) error { return json.NewEncoder(s.orders).Encode(o) }

// stop returns when srun has exited.
func (s *step) stop() {
	_ = s.send(order{IsStop: true}) // srun may have exited.
	s.orders.Close()
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		select {
		case <-s.exited:
			return
		case <-time.After(stepExitTimeout):
			_ = s.srun.Process.Signal(signal) // After SIGTERM, srun has Slurm kill the step.
		}
	}
	<-s.exited
}
