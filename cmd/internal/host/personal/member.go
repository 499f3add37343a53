package personal

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/cmd/internal/host/hostrun"
	"github.com/muster-hpc/muster/ops/enroll"
	"github.com/muster-hpc/muster/ops/procstat"
	"github.com/muster-hpc/muster/ops/wake"
)

// reaperVariable tells a member that its parent reaps for it.
const reaperVariable = "MUSTER_MEMBER_HAS_REAPER"

// plan is what the coordinator writes for the members of one allocation, in a directory that also gets their logs.
type plan struct {
	Dir      runDir
	SlurmJob string
	Nodes    []string
	Machines map[string]machine
	Memory   memoryRequest
	// JobIDsAbove is for a new cluster.
	JobIDsAbove uint64
	// BatchHost is the node with the coordinator, if that runs in a batch script. Options are for its deputy.
	BatchHost string
	Options   Options
}

// report is a line of a member's output. One field is set.
type report struct {
	Controller *controller `json:",omitempty"`
	// IsEnding says that Slurm has sent SIGTERM.
	IsEnding bool `json:",omitempty"`
}

// order is a line of the members' input: first the controllers start, then the agents, and at last the members stop.
type order struct {
	Controllers []string
	IsStop      bool
}

// RunMember is the task of the Slurm step on one node. ctx ends with SIGTERM.
func RunMember(ctx context.Context, planDir string) (exitCode int, _ error) {
	if os.Getenv(reaperVariable) == "" {
		return runAsSubreaper(ctx)
	}
	m := &member{planDir: planDir, name: os.Getenv("SLURMD_NODENAME"), orders: make(chan order, 2)}
	if err := readJSON(filepath.Join(planDir, "plan.json"), &m.plan); err != nil {
		return 0, fmt.Errorf("node %s: %w; the run directory must be on storage that all nodes share", m.name, err)
	}
	var err error
	if m.host, err = newHost(m.plan.Dir); err != nil {
		return 0, fmt.Errorf("node %s: %w", m.name, err)
	}
	go m.readOrders() // It ends with the process.
	err = m.serve(ctx)
	m.stopDaemons()
	killOthers(os.Getppid()) // Tasks would keep writing to the local directory.
	if log, err := os.ReadFile(m.agentLog()); err == nil {
		_ = os.WriteFile(filepath.Join(planDir, m.name+".agent.log"), log, 0o600) // The run does not depend on it.
	}
	if err = errors.Join(err, m.close()); err != nil {
		return 0, fmt.Errorf("node %s: %w", m.name, err)
	}
	return 0, nil
}

// runAsSubreaper keeps orphans among this process's descendants, where Slurm and killOthers find them.
func runAsSubreaper(ctx context.Context) (exitCode int, _ error) {
	if err := errors.Join(unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0), os.Setenv(reaperVariable, "1")); err != nil {
		return 0, err
	}
	defer killOthers(os.Getpid())
	return hostrun.RunAsReaper(ctx)
}

// killOthers kills the descendants of the subreaper, but not the caller. Each round makes the next generation its children.
func killOthers(reaper int) {
	const patience = 10 * time.Second // A process in an uninterruptible call is left to Slurm.
	for began, found := time.Now(), true; found && time.Since(began) < patience; time.Sleep(pollInterval / 5) {
		found = false
		all, _ := procstat.All()
		for _, p := range all {
			if p.Parent == reaper && p.PID != os.Getpid() && p.Alive() {
				found = true
				_ = syscall.Kill(p.PID, syscall.SIGKILL) // It may have exited.
			}
		}
	}
}

type member struct {
	*host
	plan          plan
	planDir, name string
	// orders is closed when the member is to stop.
	orders chan order
}

func (m *member) readOrders() {
	defer close(m.orders)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var o order
		if json.Unmarshal(lines.Bytes(), &o) != nil {
			continue
		}
		if o.IsStop {
			return
		}
		m.orders <- o
	}
	m.outliveCoordinator()
}

func (m *member) tell(r report) { _ = json.NewEncoder(os.Stdout).Encode(r) } // The coordinator may be dead.

func (m *member) serve(terminated context.Context) error {
	address := cmp.Or(m.plan.Machines[m.name].Address, m.name)
	var own []controller
	for i := range controllerCount {
		if m.plan.Nodes[i%len(m.plan.Nodes)] != m.name {
			continue
		}
		c, err := planController(i, address)
		if err != nil {
			return err
		}
		own = append(own, c)
		m.tell(report{Controller: &c})
	}
	first, isOpen := <-m.orders
	if !isOpen {
		return nil
	}
	for _, c := range own {
		bootstrap := []string{"--bootstrap=" + filepath.Join(m.planDir, "configuration.json"), "--job-ids-above=" + strconv.FormatUint(m.plan.JobIDsAbove, 10)}
		if err := m.startController(c, string(m.dir), m.planDir, first.Controllers, bootstrap...); err != nil {
			return err
		}
	}
	select {
	case _, isOpen = <-m.orders:
	case <-m.alive.Done():
		return context.Cause(m.alive)
	}
	if !isOpen {
		return nil
	}
	if err := m.startNode(address, first.Controllers); err != nil {
		return err
	}
	if m.isDeputy() {
		go func() { // It ends with the process.
			if err := m.deputize(terminated); err != nil && terminated.Err() == nil && m.alive.Err() == nil {
				say("node %s cannot stand in for %s: %v", m.name, m.plan.BatchHost, err)
			}
		}()
	}
	select {
	case <-m.orders:
		return nil
	case <-m.alive.Done():
		return context.Cause(m.alive)
	case <-terminated.Done():
		return m.outlastTermination(len(own) > 0)
	}
}

func (m *member) startNode(address string, controllers []string) error {
	s, err := readShare(m.plan.Memory, m.plan.Machines[m.name].MemoryMB, m.binDir)
	if err != nil {
		return err
	}
	advertised, err := chooseAddresses(address, 1)
	if err != nil {
		return err
	}
	if err := m.join(controllers); err != nil {
		return fmt.Errorf("join the cluster: %w", err)
	}
	return m.startAgent(m.name, controllers, slices.Concat(s.agentFlags(), []string{
		"--listen=" + listenAddress(advertised[0]), "--advertise=" + advertised[0], "--task-variables=PATH,SLURM_CONF",
	})...)
}

// join takes the token from a file, because Slurm does not encrypt a step's input.
func (m *member) join(controllers []string) error {
	ctx, cancel := context.WithTimeout(m.alive, readyTimeout)
	defer cancel()
	text, err := os.ReadFile(filepath.Join(m.planDir, tokenFile))
	if err != nil {
		return err
	}
	token, err := enroll.ParseToken(string(text))
	if err != nil {
		return err
	}
	token.Controllers = controllers
	_, err = enroll.Join(ctx, enroll.Request{Token: token, Name: m.name, AgentTLSDir: filepath.Join(m.agentDir(), "tls")})
	return err
}

// outlastTermination lets the jobs use the time between Slurm's SIGTERM and its SIGKILL. The coordinator may not survive the first, so
// the members with a controller give the notice.
func (m *member) outlastTermination(hasController bool) error {
	m.tell(report{IsEnding: true})
	api, err := m.connect(m.alive)
	if err != nil {
		return err
	}
	defer api.Close()
	watched := []string{m.name}
	if hasController {
		watched = nil
		left, _ := askTimeLeft(m.alive, m.plan.SlurmJob)
		if left > maxGraceTime { // The signal has another cause.
			left = 0
		}
		if err := giveNotice(m.alive, api, left); err != nil {
			return err
		}
	}
	select {
	case <-m.orders:
	case <-m.alive.Done():
		return context.Cause(m.alive)
	}
	ctx, cancel := context.WithTimeout(m.alive, killWait)
	defer cancel()
	awaitEmptyNodes(ctx, api, watched)
	if hasController { // The other members are still asking.
		wake.Sleep(ctx, 2*nodePollInterval)
	}
	return nil
}
