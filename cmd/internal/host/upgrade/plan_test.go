package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// oldCluster has healthy members of release "old", each on a machine of its own. c1 leads.
func oldCluster(controllers, nodes int) Cluster {
	c := Cluster{Level: 12}
	for i := 1; i <= controllers; i++ {
		name := fmt.Sprint("c", i)
		c.Controllers = append(c.Controllers, Controller{
			Member: Member{Name: name, Host: name, Version: "old"}, ID: "id-" + name, Voter: true, Leader: i == 1, SupportedLevel: 12})
	}
	for i := 1; i <= nodes; i++ {
		name := fmt.Sprint("n", i)
		c.Agents = append(c.Agents, Member{Name: name, Host: name, Version: "old"})
	}
	return c
}

// follow takes every step towards a goal, and returns them with the error that ended them.
func follow(c Cluster, goal Goal) (steps string, _ error) {
	var taken []string
	for range 100 {
		step, err := c.Next(goal)
		if err != nil {
			return strings.Join(taken, ", "), err
		}
		taken = append(taken, strings.TrimSpace(string(step.Action)+" "+step.Names()))
		if step.Action == Done {
			break
		}
		for i := range c.Controllers {
			m := &c.Controllers[i]
			isSubject := slices.Contains(step.Members, m.Member)
			if step.Action == TransferLeadership {
				m.Leader = isSubject
			} else if step.Action == RestartController && isSubject {
				m.Version, m.Trouble = goal.Version, ""
			}
		}
		for i, m := range c.Agents {
			if step.Action == RestartAgents && slices.Contains(step.Members, m) {
				c.Agents[i].Version = goal.Version
			}
		}
	}
	return strings.Join(taken, ", "), nil
}

func TestStepsComeInASafeOrder(t *testing.T) {
	const controllers = "restart-controller c2, restart-controller c3, transfer-leadership c3, restart-controller c1"
	for name, c := range map[string]struct {
		controllers, nodes int
		goal               Goal
		change             func(*Cluster)
		steps, refusal     string
	}{
		"followers, leader, one agent, batches": {controllers: 3, nodes: 6, goal: Goal{Batch: 3},
			steps: controllers + ", restart-agents n1, restart-agents n[2-4], restart-agents n[5-6], done"},
		"a rollback begins with the agents": {controllers: 3, nodes: 2, goal: Goal{Rollback: true},
			steps: "restart-agents n1, restart-agents n2, " + controllers + ", done"},
		"a controller that is down goes first": {controllers: 3, change: func(c *Cluster) { c.Controllers[2].Trouble = "does not answer" },
			steps: "restart-controller c3, restart-controller c2, transfer-leadership c3, restart-controller c1, done"},
		"an upgraded controller that is down blocks the others": {controllers: 3,
			change:  func(c *Cluster) { c.Controllers[2].Trouble, c.Controllers[2].Version = "does not answer", "new" },
			refusal: "stopping controller c2 would cost the quorum: 1 of 3 voters would remain, and 2 are needed. Repair first: c3 (does not answer)"},
		"allowing an outage does not excuse a broken controller": {controllers: 3, goal: Goal{AllowOutage: true},
			change:  func(c *Cluster) { c.Controllers[2].Trouble, c.Controllers[2].Version = "disk full", "new" },
			refusal: "Repair first: c3 (disk full)"},
		"five controllers can spare one that is down": {controllers: 5,
			change: func(c *Cluster) { c.Controllers[4].Trouble, c.Controllers[4].Version = "does not answer", "new" },
			steps:  "restart-controller c2, restart-controller c3, restart-controller c4, transfer-leadership c4, restart-controller c1, done"},
		"a learner does not count for the quorum": {controllers: 3, change: func(c *Cluster) { c.Controllers[2].Voter = false },
			steps: "restart-controller c3", refusal: "--allow-outage"},
		"a controller that is joining is waited for": {controllers: 3, change: func(c *Cluster) { c.Controllers[2].Host = "" },
			refusal: "still joining"},
		"one controller needs consent": {controllers: 1, refusal: "--allow-outage"},
		"one controller with consent":  {controllers: 1, goal: Goal{AllowOutage: true}, steps: "restart-controller c1, done"},
		"nodes that are down are named": {nodes: 3, change: func(c *Cluster) { c.Agents[1].Trouble = "down" },
			steps: "restart-agents n1, restart-agents n3, done n2"},
		"agents beside controllers restart alone, and never beside the leader": {controllers: 3, nodes: 4, goal: Goal{Rollback: true, Batch: 4},
			change: func(c *Cluster) { c.Agents[0].Host, c.Agents[1].Host = "c1", "c2" },
			steps: "restart-agents n3, restart-agents n4, transfer-leadership c2, restart-agents n1, transfer-leadership c1, restart-agents n2, " +
				controllers + ", done"},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := oldCluster(c.controllers, c.nodes)
			if c.change != nil {
				c.change(&cluster)
			}
			c.goal.Version = "new"
			steps, err := follow(cluster, c.goal)
			if steps != c.steps {
				t.Errorf("steps:\n got %s\nwant %s", steps, c.steps)
			}
			if (err != nil) != (c.refusal != "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
				t.Errorf("refusal %v, want %q", err, c.refusal)
			}
		})
	}
}

func TestRollbackIsRefusedOnceTheLevelWasRaised(t *testing.T) {
	c := oldCluster(3, 0)
	c.Controllers[1].Version, c.Controllers[1].SupportedLevel = "new", 13
	if err := c.CheckRollback("old"); err != nil {
		t.Errorf("midway: %v", err)
	}
	for i := range c.Controllers {
		c.Controllers[i].Version, c.Controllers[i].SupportedLevel = "new", 13
	}
	if err := c.CheckRollback("old"); err != nil {
		t.Errorf("before finalizing: %v", err)
	}
	c.Level = 13
	if c.CheckRollback("old") == nil {
		t.Error("a rollback is allowed after finalizing")
	}
}

func TestFinalizingNeedsEveryRunningMemberOnOneRelease(t *testing.T) {
	for want, change := range map[string]func(*Cluster){
		"<nil>":                  func(c *Cluster) { c.Agents[0].Version, c.Agents[0].Trouble = "older", "down" },
		"controller c2 runs new": func(c *Cluster) { c.Controllers[1].Version = "new" },
		"c3 is not healthy":      func(c *Cluster) { c.Controllers[2].Trouble = "does not answer" },
		"the agents of n2":       func(c *Cluster) { c.Agents[1].Version = "older" },
	} {
		c := oldCluster(3, 2)
		change(&c)
		if got := fmt.Sprint(c.CheckFinalize()); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
