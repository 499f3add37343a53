package dev

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
)

// Rejoin sets the state of a controller that does not run aside (it stays beside the new one, for inspection) and starts it
// as a new member, which learns the state from the others and then votes.
func (c *Cluster) Rejoin(ctx context.Context, name string) (localcluster.Action, error) {
	return c.change(ctx, name, func(s *localcluster.State, p *localcluster.Process) (none localcluster.Action, _ error) {
		switch {
		case p.Role != localcluster.RoleController:
			return none, fmt.Errorf("%s is a node: only controllers rejoin; start it with `muster dev start %s`", p.Name, p.Name)
		case p.IsRunning():
			return none, fmt.Errorf("%s is running (process %d): kill it first with `muster dev kill %s`", p.Name, p.Pid, p.Name)
		case len(s.Controllers()) == 1:
			return none, fmt.Errorf("%s is the only controller: there is no other member to copy the state from", p.Name)
		}
		out, err := exec.CommandContext(ctx, filepath.Join(s.BinOf(p), "muster-controller"), "rejoin", "--dir", filepath.Join(s.Root(), p.Name)).CombinedOutput()
		if err != nil {
			return none, fmt.Errorf("set the state of %s aside: %w: %s", p.Name, err, strings.TrimSpace(string(out)))
		}
		p.Admitted, p.Rejoins = false, true
		offset, err := s.Start(p, c.environment...)
		if err != nil {
			return none, err
		}
		return localcluster.Action{Name: p.Name, Role: p.Role, Pid: p.Pid}, s.Admit(ctx, p, offset)
	})
}
