package personal

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/muster-hpc/muster/cmd/internal/host/doctor"
	"github.com/muster-hpc/muster/cmd/internal/host/startcheck"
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
	// UsesContainers makes the start check the container runtime.
	UsesContainers bool
}

// report is a line of a member's output.
type report struct {
	// Node comes with either a Finding or an Answer.
	Node    string          `json:",omitempty"`
	Finding *doctor.Finding `json:",omitempty"`
	Answer  *answer         `json:",omitempty"`
	// IsEnding says that Slurm has sent SIGTERM.
	IsEnding bool `json:",omitempty"`
}

// order is a line of the members' input. After the rounds of checks the controllers start, then the agents, and at last
// the members stop.
type order struct {
	// LeftOut is the host list of the nodes that have failed a check.
	LeftOut string
	// Targets are the nodes to connect to in a round of checks.
	Targets     startcheck.Addresses
	Controllers []string
	IsStop      bool
}

// RunMember is the task of the Slurm step on one node. ctx ends with SIGTERM.
func RunMember(ctx context.Context, planDir string) (exitCode int, _ error) {
	if isSurplusTask() {
		return 0, nil
	}
	if os.Getenv(reaperVariable) == "" {
		return runAsSubreaper(ctx)
	}
	m := &member{planDir: planDir, name: os.Getenv("SLURMD_NODENAME"), orders: make(chan order, maxRounds+2)}
	if err := readJSON(filepath.Join(planDir, "plan.json"), &m.plan); err != nil {
		m.tellFinding(startcheck.NotShared(err))
		return 0, nil
	}
	var err error
	if m.host, err = newHost(m.plan.Dir); err != nil {
		return 0, fmt.Errorf("node %s: %w", m.name, err)
	}
	go m.readOrders() // It ends with the process.
	err = m.serve(ctx)
	m.stopDaemons()
	killOthers(os.Getppid()) // Tasks would keep writing to the local directory.
	m.keepAgentLog(planDir, m.name)
	if err = errors.Join(err, m.close()); err != nil {
		return 0, fmt.Errorf("node %s: %w", m.name, err)
	}
	return 0, nil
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

// standBy keeps a member that is left out until the end. On the batch host it must still notice the coordinator's death.
func (m *member) standBy(terminated context.Context) {
	for isOpen := true; isOpen; {
		select {
		case _, isOpen = <-m.orders:
		case <-terminated.Done():
			return
		}
	}
}

func (m *member) serve(terminated context.Context) error {
	own, controllers, err := m.passChecks()
	if err != nil {
		return err
	}
	if controllers == nil {
		m.standBy(terminated)
		return nil
	}
	for _, c := range own {
		bootstrap := []string{"--bootstrap=" + filepath.Join(m.planDir, "configuration.json"), "--job-ids-above=" + strconv.FormatUint(m.plan.JobIDsAbove, 10)}
		if err := m.startController(c, string(m.dir), m.planDir, controllers, bootstrap...); err != nil {
			return err
		}
	}
	select {
	case _, isOpen := <-m.orders:
		if !isOpen {
			return nil
		}
	case <-m.alive.Done():
		return context.Cause(m.alive)
	}
	if err := m.startNode(controllers); err != nil {
		return err
	}
	go m.forwardSignals() // It ends with the process.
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
