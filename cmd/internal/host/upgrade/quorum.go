package upgrade

import (
	"fmt"
	"slices"
	"strings"
)

// QuorumError says that stopping some controllers would leave too few healthy voters.
type QuorumError struct {
	Stopping []string
	// Voters counts all voters, Remaining the healthy ones that would keep running.
	Voters, Remaining int
	// Unhealthy describes the other voters that cannot be counted on.
	Unhealthy []string
}

// Unavoidable reports whether the cluster has too few voters to spare one, however healthy they are.
func (e *QuorumError) Unavoidable() bool { return len(e.Unhealthy) == 0 }

func (e *QuorumError) Error() string {
	cause := fmt.Sprintf("stopping controller %s would cost the quorum: %d of %d voters would remain, and %d are needed",
		strings.Join(e.Stopping, " and "), e.Remaining, e.Voters, quorumOf(e.Voters))
	if e.Unavoidable() {
		return cause + ". Add controllers with `muster join`, or pass --allow-outage: jobs keep running, and commands wait"
	}
	return cause + ". Repair first: " + strings.Join(e.Unhealthy, "; ")
}

func quorumOf(voters int) int { return voters/2 + 1 }

// CheckStop returns a *QuorumError unless a quorum of healthy voters remains without the given controllers.
func (c Cluster) CheckStop(stopping ...Controller) error {
	failure := &QuorumError{}
	for _, controller := range c.Controllers {
		if !controller.Voter {
			continue
		}
		failure.Voters++
		switch {
		case slices.ContainsFunc(stopping, func(s Controller) bool { return s.ID == controller.ID }):
			failure.Stopping = append(failure.Stopping, controller.Name)
		case controller.Trouble != "":
			failure.Unhealthy = append(failure.Unhealthy, fmt.Sprintf("%s (%s)", controller.Name, controller.Trouble))
		default:
			failure.Remaining++
		}
	}
	if len(failure.Stopping) == 0 || failure.Remaining >= quorumOf(failure.Voters) {
		return nil
	}
	return failure
}
