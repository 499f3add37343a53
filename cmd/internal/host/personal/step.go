package personal

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/startcheck"
	"github.com/muster-hpc/muster/proto/notation"
)

// stepExitTimeout covers the members' own shutdown. srun would wait for a dead node until Slurm has noticed it.
const stepExitTimeout = 15 * time.Second

// step is the srun that runs the members.
type step struct {
	srun   *exec.Cmd
	orders io.WriteCloser
	// ending is closed when a member has got SIGTERM, and exited when srun is gone.
	ending, exited chan struct{}

	mu sync.Mutex
	// reports are those of the start checks that have not been taken. A node sends a few.
	reports     []report
	hasReported map[string]bool
	// unlaunched are the nodes on which srun could not launch its task.
	unlaunched []string
}

// launchStep gives one task on each node everything that the allocation has there. Neither a dead node nor a member's exit ends the others.
func launchStep(a allocation, excluded []string, binDir, planDir string) (*step, error) {
	count := strconv.Itoa(len(a.nodes))
	srun, err := slurmCommand(context.Background(), "srun", "--jobid="+a.job, "--job-name=muster", "--nodes="+count, "--ntasks="+count,
		"--ntasks-per-node=1", "--overlap", "--whole", "--mem=0", "--cpu-bind=none", "--mpi=none", "--export=ALL", "--input=all",
		"--no-kill", "--kill-on-bad-exit=0", "--wait=0", "--quiet", filepath.Join(binDir, "muster"), "start-member", planDir)
	if err != nil {
		return nil, err
	}
	if len(excluded) > 0 {
		srun.Args = slices.Insert(srun.Args, 1, "--exclude="+notation.Fold(excluded))
	}
	a.equipStep(srun)
	s := &step{srun: srun, hasReported: map[string]bool{}, ending: make(chan struct{}), exited: make(chan struct{})}
	srun.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C is for the coordinator.
	if s.orders, err = srun.StdinPipe(); err != nil {
		return nil, err
	}
	reports, err := srun.StdoutPipe()
	if err != nil {
		return nil, err
	}
	messages, err := srun.StderrPipe()
	if err != nil {
		return nil, err
	}
	if err := srun.Start(); err != nil {
		return nil, err
	}
	go func() {
		defer close(s.exited)
		var reading sync.WaitGroup
		reading.Go(func() { s.readMessages(messages) })
		s.readReports(reports)
		reading.Wait()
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
		case r.Node != "":
			s.addReport(r)
		case r.IsEnding:
			noteEnding()
		}
	}
}

var errStepEnded = errors.New("the Slurm step with Muster's daemons has ended; its messages are above")

// readMessages passes on srun's standard error. Only that tells of a member that could not start or was killed.
func (s *step) readMessages(from io.Reader) {
	unlaunched := regexp.MustCompile(`^srun: error: Task launch for \S+ failed on node ([^\s:]+)`)
	ended := regexp.MustCompile(`^srun: error: (?:(\S+): tasks? [\d,-]+: (.*)|Node failure on (\S+))`)
	for lines := bufio.NewScanner(from); lines.Scan(); {
		fmt.Fprintln(os.Stderr, lines.Text())
		transcribe(lines.Text())
		if match := unlaunched.FindStringSubmatch(lines.Text()); match != nil {
			s.mu.Lock()
			s.unlaunched = append(s.unlaunched, match[1])
			s.mu.Unlock()
		}
		if match := ended.FindStringSubmatch(lines.Text()); match != nil {
			finding := startcheck.NotStarted("Muster's task has ended: " + cmp.Or(match[2], "node failure"))
			nodes, _ := notation.Expand(cmp.Or(match[1], match[3]))
			for _, node := range nodes {
				s.addReport(report{Node: node, Finding: &finding})
			}
		}
	}
	_, _ = io.Copy(os.Stderr, from) // After a line that was too long, srun must not block.
}

func (s *step) addReport(r report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reports = append(s.reports, r)
	s.hasReported[r.Node] = true
}

func (s *step) takeReports() (taken []report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	taken, s.reports = s.reports, nil
	return taken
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
