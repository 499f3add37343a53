package supervise

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/muster-hpc/muster/node/run/pmix"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// listenForPMIx prepares the step's PMIx server, if it has one.
func (m *manager) listenForPMIx() error {
	if m.plan.GetPmix() == nil {
		return nil
	}
	listener, err := pmix.Listen()
	if err != nil && m.plan.GetOnDemand() {
		m.s.log.Warn("the step has no PMIx server", "error", err)
		return nil
	}
	if err != nil {
		return err
	}
	m.pmix = pmix.NewServer(pmix.Config{
		Listener: listener,
		Step: &supervisorv1.PmixStart{
			Plan: m.plan.GetPmix(), Size: m.plan.GetSize(), UniverseSize: m.plan.GetUniverseSize(),
			Node: m.plan.GetNode(), NodeList: m.plan.GetNodeList(), Ranks: m.ranks(),
		},
		NodeName: m.s.plan.GetNode(), Launch: m.launchPMIx, End: m.fail, Log: m.s.log,
	})
	return nil
}

// pmixEnvironment returns a task's variables for PMIx.
func (m *manager) pmixEnvironment(rank uint32) []string {
	env := m.pmix.Environment(rank)
	nodesShareMachine := m.plan.GetNodes() > 1 && net.ParseIP(m.plan.GetListen()).IsLoopback()
	if nodesShareMachine {
		// Open MPI names its shared memory by host name and local rank, so the ranks of two nodes would write into one segment.
		env = append(env, "OMPI_MCA_btl=self,tcp")
	}
	return env
}

// launchPMIx has the loop start muster-pmix. ctx is cancelled only by the loop, so the descriptors stay open while the loop uses them.
func (m *manager) launchPMIx(ctx context.Context, control, clients int) error {
	path := m.plan.GetPmix().GetProgram()
	if _, err := os.Stat(path); err != nil {
		return fmt.Errorf("%s: %s; install muster-pmix beside muster-supervisor", path, errnoText(err))
	}
	result := make(chan error, 1)
	start := func() {
		if ctx.Err() == nil {
			result <- m.s.forkPMIx(path, control, clients)
		}
	}
	select {
	case m.s.asides <- start:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// forkPMIx starts muster-pmix as one more process of the node's first task: with its user, cgroup and standard error.
func (s *supervisor) forkPMIx(path string, control, clients int) error {
	first, output := s.tasks[0], s.ready.tasks[0].messages()
	var env []string
	for _, variable := range first.env {
		if name, _, _ := strings.Cut(variable, "="); name == pmix.LibraryVariable || name == cookieVariable {
			env = append(env, variable)
		}
	}
	args := []string{path}
	for _, container := range s.plan.GetContainers() {
		if container.GetOptions().GetRemapRoot() {
			for _, rank := range container.GetRanks() {
				args = append(args, fmt.Sprintf("--root-rank=%d", rank))
			}
		}
	}
	unprotect(s.log)
	defer protect(s.log)
	stage, _, err := s.fork(first, 0, execution{
		program: path, args: args, env: env, stdin: clients, stdout: output, stderr: output, manager: control,
	})
	if stage == nil {
		return err
	}
	stage.aside = &program{path: path}
	s.settleStages([]*staged{stage})
	if stage.aside.failure != "" {
		return errors.New(path + ": " + stage.aside.failure)
	}
	return nil
}

// stopPMIx lets muster-pmix exit, because the step does not end while it runs.
func (m *manager) stopPMIx() {
	if m != nil && m.pmix != nil {
		m.pmix.Stop()
	}
}
