package personal

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/ops/pki/enroll"
)

func (m *member) startNode(controllers []string) error {
	s, err := readShare(m.plan.Memory, m.plan.Machines[m.name].MemoryMB, m.binDir)
	if err != nil {
		return err
	}
	if err := m.join(controllers); err != nil {
		return fmt.Errorf("join the cluster: %w", err)
	}
	return m.startAgent(m.name, controllers, slices.Concat(s.agentFlags(), []string{
		"--task-variables=" + strings.Join(markTaskVariables(), ","),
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
