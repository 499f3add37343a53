package personal

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/host/doctor"
	"github.com/muster-hpc/muster/cmd/internal/host/startcheck"
	"github.com/muster-hpc/muster/proto/notation"
)

// answer ends a member's part in a round of the start checks.
type answer struct {
	// The first round gives the address at which the agent will listen, and the number of GPUs that Slurm has granted.
	Address string `json:",omitempty"`
	GPUs    int    `json:",omitempty"`
	// The others give the targets that were not reached, and the API addresses of the controllers that this node would run.
	Obstacles   startcheck.Obstacles `json:",omitempty"`
	Controllers []string             `json:",omitempty"`
}

// tellFinding shortens the texts, because Slurm mixes the lines of several tasks if they exceed 1,024 bytes.
func (m *member) tellFinding(f doctor.Finding) {
	f.Message, f.Remedy = fmt.Sprintf("%.500s", f.Message), fmt.Sprintf("%.250s", f.Remedy)
	m.tell(report{Node: m.name, Finding: &f})
}

func (m *member) address() string { return cmp.Or(m.plan.Machines[m.name].Address, m.name) }

// passChecks takes part in the start checks. It returns this node's controllers and the addresses of all, or no
// addresses if the node is left out or is to stop.
func (m *member) passChecks() (own []controller, all []string, err error) {
	m.tellFinding(startcheck.DescribeSystem())
	places, finding := startcheck.ChooseLocalPlaces(startcheck.LocalCandidates())
	m.tellFinding(finding)
	if finding.Status == doctor.Failure {
		return nil, nil, nil
	}
	if err := m.makeLocalDirs(places); err != nil {
		return nil, nil, err
	}
	if m.plan.UsesContainers {
		m.tellFinding(startcheck.CheckRuntime(m.alive, filepath.Join(m.binDir, "muster-agent")))
	}
	if own, all, err = m.answerRounds(); err != nil {
		m.tellFinding(startcheck.CannotListen(err))
	}
	return own, all, nil
}

func (m *member) makeLocalDirs(places startcheck.LocalPlaces) (err error) {
	if m.localDir, err = os.MkdirTemp(places.Agent, "muster-"); err != nil || places.Data == places.Agent {
		return err
	}
	m.dataDir, err = os.MkdirTemp(places.Data, "muster-")
	m.agentFlags = append(m.agentFlags, "--local-dir="+m.dataDir, "--image-cache="+m.dataDir)
	return err
}

// answerRounds listens on the agent's port until the coordinator has chosen the controllers' nodes.
func (m *member) answerRounds() (own []controller, all []string, _ error) {
	ports, _ := startcheck.ParsePorts(m.plan.Options.Ports) // The coordinator has checked them.
	addresses, err := ports.Choose(m.address(), 2)
	if err != nil {
		return nil, nil, err
	}
	agent := addresses[0]
	_, keeperPort, _ := net.SplitHostPort(addresses[1])
	m.agentFlags = append(m.agentFlags, "--listen="+listenAddress(agent), "--advertise="+agent, "--keeper-port="+keeperPort)
	stop, err := startcheck.Listen(listenAddress(agent))
	if err != nil {
		return nil, nil, err
	}
	defer stop()
	m.tell(report{Node: m.name, Answer: &answer{Address: agent, GPUs: int(readNumber("SLURM_GPUS_ON_NODE"))}})

	for o := range m.orders {
		leftOut, _ := notation.Expand(o.LeftOut)
		m.plan.Nodes = slices.DeleteFunc(m.plan.Nodes, func(node string) bool { return slices.Contains(leftOut, node) })
		if !slices.Contains(m.plan.Nodes, m.name) {
			break
		}
		if o.Controllers != nil {
			return own, o.Controllers, nil
		}
		if own, err = m.planControllers(ports); err != nil {
			return nil, nil, err
		}
		if len(own) > 0 {
			m.tellFinding(startcheck.CheckStateStorage(m.planDir))
		}
		a := answer{Obstacles: o.Targets.Dial(m.alive)}
		for _, c := range own {
			a.Controllers = append(a.Controllers, c.API)
		}
		m.tell(report{Node: m.name, Answer: &a})
	}
	return nil, nil, nil
}

// planControllers takes a copy of ports, so that a later round can choose the same ones.
func (m *member) planControllers(ports startcheck.Ports) (own []controller, _ error) {
	for i := range controllerCount {
		if m.plan.Nodes[i%len(m.plan.Nodes)] != m.name {
			continue
		}
		c, err := planController(i, m.address(), &ports)
		if err != nil {
			return nil, err
		}
		own = append(own, c)
	}
	return own, nil
}
