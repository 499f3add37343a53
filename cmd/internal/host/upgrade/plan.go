package upgrade

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/proto/notation"
)

// Goal is the release that every member should run, and how to get there.
type Goal struct {
	Version string
	// Rollback reverses the order, so that no agent is ever newer than the controllers.
	Rollback bool
	// Batch is how many agents restart together; 0 means a tenth of the nodes, at most MaxBatch.
	Batch int
	// AllowOutage permits restarting the controllers of a cluster that has only one or two.
	AllowOutage bool
}

// MaxBatch bounds the site commands that run at once. Each is a process, and typically an SSH connection.
const MaxBatch = 256

// Action is the kind of a step.
type Action string

// The actions.
const (
	// RestartController installs the release on one controller and restarts it.
	RestartController Action = "restart-controller"
	// TransferLeadership makes the step's member the leader.
	TransferLeadership Action = "transfer-leadership"
	// RestartAgents installs the release on a batch of nodes and restarts their agents.
	RestartAgents Action = "restart-agents"
	// Done means that every member that can be reached runs the release.
	Done Action = "done"
)

// Step is what to do next.
type Step struct {
	Action Action `json:"action"`
	// Members are the subjects of the action. For Done they are the agents that were skipped because they are not up.
	Members []Member `json:"members,omitempty"`
}

// Names returns the step's members as a host list.
func (s Step) Names() string { return FoldNames(s.Members) }

// FoldNames returns the names of members as a host list.
func FoldNames(members []Member) string {
	var names []string
	for _, m := range members {
		names = append(names, m.Name)
	}
	return notation.Fold(names)
}

// Next returns the next step towards the goal, or the reason why none is safe.
func (c Cluster) Next(goal Goal) (Step, error) {
	stages := []func(Goal) (Step, error){c.nextController, c.nextAgents}
	if goal.Rollback {
		slices.Reverse(stages)
	}
	for _, stage := range stages {
		step, err := stage(goal)
		if err != nil || step.Action != Done {
			return step, err
		}
	}
	return Step{Action: Done, Members: c.outdatedAgents(goal.Version)}, nil
}

// nextController takes first the controllers whose restart costs least: those that do not count for the quorum, then
// followers, and the leader only after it has handed over.
func (c Cluster) nextController(goal Goal) (Step, error) {
	outdated := slices.DeleteFunc(slices.Clone(c.Controllers), func(m Controller) bool { return m.Version == goal.Version })
	if len(outdated) == 0 {
		return Step{Action: Done}, nil
	}
	if at := slices.IndexFunc(outdated, func(m Controller) bool { return m.Host == "" }); at >= 0 {
		return Step{}, fmt.Errorf("the controller at %s is still joining: wait for it, or remove it with `muster cluster members remove %s`",
			outdated[at].Name, outdated[at].ID)
	}
	next := slices.MinFunc(outdated, func(a, b Controller) int { return cmp.Compare(restartCost(a), restartCost(b)) })
	return c.restartStep(goal, Step{Action: RestartController, Members: []Member{next.Member}}, next)
}

func restartCost(c Controller) int {
	switch {
	case c.Leader:
		return 2
	case c.Voter && c.Trouble == "":
		return 1
	}
	return 0
}

// restartStep returns a step that stops some controllers, or the transfer of leadership that must come before it.
func (c Cluster) restartStep(goal Goal, step Step, stopping ...Controller) (Step, error) {
	if quorum, ok := errors.AsType[*QuorumError](c.CheckStop(stopping...)); ok {
		if goal.AllowOutage && quorum.Unavoidable() {
			return step, nil
		}
		return Step{}, quorum
	}
	if !slices.ContainsFunc(stopping, func(m Controller) bool { return m.Leader }) {
		return step, nil
	}
	var successor Controller
	for _, m := range c.Controllers {
		eligible := m.Voter && m.Trouble == "" && !slices.Contains(stopping, m)
		if eligible && (successor.ID == "" || m.Version == goal.Version) {
			successor = m
		}
	}
	return Step{Action: TransferLeadership, Members: []Member{successor.Member}}, nil
}

// nextAgents starts with a single agent, so that a bad package reaches one node. An agent on a controller's machine
// restarts alone and like that controller, because the site's command may restart both.
func (c Cluster) nextAgents(goal Goal) (Step, error) {
	var plain, besideController []Member
	for _, agent := range c.outdatedAgents(goal.Version) {
		switch {
		case agent.Trouble != "":
		case len(c.controllersBeside(agent)) > 0:
			besideController = append(besideController, agent)
		default:
			plain = append(plain, agent)
		}
	}
	if len(plain) > 0 {
		return Step{Action: RestartAgents, Members: plain[:min(len(plain), c.batchSize(goal))]}, nil
	}
	if len(besideController) > 0 {
		step := Step{Action: RestartAgents, Members: besideController[:1]}
		return c.restartStep(goal, step, c.controllersBeside(besideController[0])...)
	}
	return Step{Action: Done}, nil
}

func (c Cluster) batchSize(goal Goal) int {
	proven := slices.ContainsFunc(c.Agents, func(m Member) bool { return m.Version == goal.Version && m.Trouble == "" })
	if !proven {
		return 1
	}
	return min(cmp.Or(goal.Batch, (len(c.Agents)+9)/10), MaxBatch)
}

func (c Cluster) outdatedAgents(version string) []Member {
	return slices.DeleteFunc(slices.Clone(c.Agents), func(m Member) bool { return m.Version == version })
}

// CheckRollback returns an error if the release to go back to may be unable to open the cluster's state. Its feature
// level is known only while a controller still runs it; otherwise the level must not have been raised to the newest.
func (c Cluster) CheckRollback(version string) error {
	stillRuns := slices.ContainsFunc(c.Controllers, func(m Controller) bool { return m.Version == version })
	if stillRuns || c.Level < c.SupportedLevel() {
		return nil
	}
	return fmt.Errorf("the cluster is at feature level %d, the newest that its controllers support, and a release with a lower level "+
		"cannot open its state. If %s supports level %d too, pass --same-level", c.Level, version, c.Level)
}

// CheckLevelLeft returns an error if the level cannot be raised only because the controllers are older than the command, whose release
// supports commandLevel.
func (c Cluster) CheckLevelLeft(commandLevel uint32) error {
	if c.SupportedLevel() > c.Level || c.Level >= commandLevel {
		return nil
	}
	return fmt.Errorf("the controllers support only feature level %d, and this command's release has level %d; upgrade the controllers first. "+
		"`muster cluster upgrade` shows the next step", c.SupportedLevel(), commandLevel)
}

// CheckFinalize returns an error unless all controllers are healthy and every member that is up runs the same release.
func (c Cluster) CheckFinalize() error {
	var version string
	var problems []string
	for _, m := range c.Controllers {
		if m.Leader {
			version = m.Version
		}
	}
	for _, m := range c.Controllers {
		if m.Trouble != "" {
			problems = append(problems, fmt.Sprintf("controller %s is not healthy (%s)", m.Name, m.Trouble))
		} else if m.Version != version {
			problems = append(problems, fmt.Sprintf("controller %s runs %s", m.Name, m.Version))
		}
	}
	outdated := slices.DeleteFunc(c.outdatedAgents(version), func(m Member) bool { return m.Trouble != "" })
	if len(outdated) > 0 {
		problems = append(problems, fmt.Sprintf("the agents of %s run another release", FoldNames(outdated)))
	}
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("the upgrade is not complete: the leader runs %s, but %s. `muster cluster upgrade` shows the next step",
		version, strings.Join(problems, ", and "))
}
