package nodes

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/manualpage"
	"github.com/muster-hpc/muster/e2e/harness/poll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const page = "nodes.md"

var patience = cluster.Slack(30 * time.Second)

// site is a development cluster in which the test runs some agents itself.
type site struct {
	*cluster.Cluster
	t *testing.T
}

func newSite(t *testing.T, controllers, nodes int) *site {
	c := cluster.Up(t, "--controllers", fmt.Sprint(controllers), "--nodes", fmt.Sprint(nodes), "--cpus", "8", "--memory", "16G",
		"--lease", "4s", "--fence-window", "1s", "--lost-after", "6s")
	return &site{c, t}
}

// shell runs a script with the cluster's environment.
func (s *site) shell(script string, args ...string) cluster.Outcome {
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(ctx, "/bin/sh", append([]string{"-c", script, "sh"}, args...)...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = s.Dir, s.Env, &stdout, &stderr, time.Second
	_ = cmd.Run() // The exit code is -1 if it did not run.
	return cluster.Outcome{Code: cmd.ProcessState.ExitCode(), Stdout: stdout.String(), Stderr: stderr.String()}
}

// sh is shell with all output in Stdout.
func (s *site) sh(line string) cluster.Outcome { return s.shell("exec 2>&1; " + line) }

func (s *site) must(line string) string {
	s.t.Helper()
	out := s.shell(line)
	if out.Code != 0 {
		s.t.Fatalf("%s: exit %d\n%s%s", line, out.Code, out.Stdout, out.Stderr)
	}
	return strings.TrimSpace(out.Stdout)
}

// refused runs a command that must fail and say these things.
func (s *site) refused(line string, texts ...string) {
	s.t.Helper()
	out := s.sh(line)
	for _, text := range texts {
		if out.Code == 0 || !strings.Contains(out.Stdout, text) {
			s.t.Fatalf("%s: exit %d, %q; want a failure with %q", line, out.Code, out.Stdout, text)
		}
	}
}

// await repeats a command until its whole output is as shown, where "..." stands for any text.
func (s *site) await(line, shown string) {
	s.t.Helper()
	pattern := regexp.MustCompile("(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(shown), `\.\.\.`, ".*") + "$")
	for began, deadline := time.Now(), time.Now().Add(patience); ; poll.Pause(began) {
		got := strings.TrimSpace(s.sh(line).Stdout)
		if pattern.MatchString(got) {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("%s\ngot:  %s\nwant: %s", line, got, shown)
		}
	}
}

func (s *site) awaitNode(name, stateAndReason string) {
	s.t.Helper()
	s.await("sinfo -h -p main -n "+name+" -o '%T %E'", stateAndReason)
}

// blocks returns the fenced blocks of a section of the page.
func (s *site) blocks(heading string) []string {
	s.t.Helper()
	return manualpage.Blocks(s.t, page, heading)
}

// follow runs the commands of a block of the page, and waits for the output that the page shows.
func (s *site) follow(heading string, block int) {
	s.t.Helper()
	for _, step := range strings.Split("\n"+s.blocks(heading)[block], "\n$ ")[1:] {
		line, shown, _ := strings.Cut(step, "\n")
		s.await(line, strings.TrimSpace(shown))
	}
}

func (s *site) configure(change func(*apiv1.Configuration)) {
	s.t.Helper()
	configuration := &apiv1.Configuration{}
	if err := protojson.Unmarshal([]byte(s.must("muster cluster configuration")), configuration); err != nil {
		s.t.Fatal(err)
	}
	change(configuration)
	s.must("muster cluster configure " + s.Script("configuration.json", protojson.Format(configuration)))
}

func (s *site) node(name string) *apiv1.Node {
	s.t.Helper()
	n := &apiv1.Node{}
	if err := protojson.Unmarshal([]byte(s.must("muster nodes show --json "+name)), n); err != nil {
		s.t.Fatal(err)
	}
	return n
}

// job is a running batch job that ends when the test lets it.
type job struct {
	s        *site
	id, hold string
}

func (s *site) startJob(options string) *job {
	s.t.Helper()
	hold, err := os.CreateTemp(s.Dir, "hold")
	if err != nil {
		s.t.Fatal(err)
	}
	hold.Close()
	s.t.Cleanup(func() { os.Remove(hold.Name()) })
	id := s.must(fmt.Sprintf("sbatch --parsable %s --wrap 'while [ -e %s ]; do sleep 0.2; done'", options, hold.Name()))
	s.WaitState(patience, id, "RUNNING")
	return &job{s, id, hold.Name()}
}

// finish lets the job end, and checks that it was never restarted.
func (j *job) finish() {
	j.s.t.Helper()
	if err := os.Remove(j.hold); err != nil {
		j.s.t.Fatal(err)
	}
	j.s.await("sacct -n -P -X -D -o state -j "+j.id, "COMPLETED")
}

// agent is a node's agent that the test runs.
type agent struct {
	s                    *site
	name, dir, bootID    string
	address, controllers string
	process              *os.Process
	// exited is closed when the process has ended, with exitCode.
	exited   chan struct{}
	exitCode int
}

// takeOver stops the development cluster's agent of a node, so that the test can start its own.
func (s *site) takeOver(name string) *agent {
	s.t.Helper()
	n := s.node(name)
	var controllers []string
	for _, p := range s.Status().Processes {
		if p.Role == "controller" {
			controllers = append(controllers, p.Address)
		}
	}
	s.Dev("stop", name)
	a := &agent{
		s: s, name: name, dir: filepath.Join(s.Dir, name), bootID: n.Instance.BootId, address: n.Spec.AgentAddress,
		controllers: strings.Join(controllers, ","),
	}
	s.t.Cleanup(a.stop)
	return a
}

// start starts the agent, with the development cluster's resources unless flags say otherwise.
func (a *agent) start(flags ...string) {
	t := a.s.t
	t.Helper()
	log, err := os.OpenFile(a.dir+".test.log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(filepath.Join(cluster.Bin(t), "muster-agent"), append([]string{
		"--dir", a.dir, "--name", a.name, "--listen", a.address, "--controllers", a.controllers, "--boot-id", a.bootID,
		"--cpus", "8", "--memory", "16G", "--gpus", "8", "--gpu-type", "h100",
	}, flags...)...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan struct{})
	a.process, a.exited = cmd.Process, exited
	go func() {
		defer close(exited)
		_ = cmd.Wait()
		a.exitCode = cmd.ProcessState.ExitCode()
	}()
}

func (a *agent) stop() {
	if a.process != nil {
		_ = a.process.Signal(syscall.SIGTERM) // It may have exited.
		<-a.exited
	}
}

func (a *agent) restart(flags ...string) {
	a.s.t.Helper()
	a.stop()
	a.start(flags...)
}

// boot restarts the agent as after a reboot.
func (a *agent) boot(flags ...string) {
	a.s.t.Helper()
	a.bootID += "+"
	a.restart(flags...)
}

func (a *agent) awaitLog(text string) {
	a.s.t.Helper()
	a.s.await("cat "+a.dir+".test.log", "..."+text+"...")
}
