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
	"strconv"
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
