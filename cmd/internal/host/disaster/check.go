package disaster

import (
	"errors"
	"fmt"

	"github.com/muster-hpc/muster/fsm/replica"
)

// ErrAlone means that a survivor is its cluster's only voter, as it is after a recovery, and only has to be started.
var ErrAlone = errors.New("this controller is the cluster's only voter, so there is nothing to recover")

// CheckNoneServes refuses a restore while a controller of the cluster runs.
func CheckNoneServes(controllers []Answer) error {
	for _, c := range controllers {
		if c.HasQuorum() {
			return fmt.Errorf("the cluster is running: %s has a quorum. To go back to the backup, stop every controller first", c.Name())
		}
	}
	if len(controllers) > 0 {
		return fmt.Errorf("%s still has the cluster's state, which is likely newer than the backup: run `muster cluster recover` on it. "+
			"To restore the backup instead, stop that controller first", controllers[0].Name())
	}
	return nil
}

// CheckSurvivor refuses a recovery while a quorum is reachable, or if another reachable controller has more of the log.
func CheckSurvivor(survivor *replica.Survivor, others []Answer) error {
	incarnation := survivor.Machine.Publish().Incarnation()
	reachable := map[string]bool{survivor.ID: true}
	var ahead *Answer
	newest := survivor.Last
	for i, other := range others {
		switch {
		case other.Status == nil:
			return fmt.Errorf("%s refuses this controller (%s), so the cluster has gone on without it; if that controller is lost too, stop it first",
				other.Name(), other.Refusal)
		case other.Status.RestoredIncarnation > incarnation:
			return fmt.Errorf("the cluster has been recovered already and continues on %s; join this controller to it", other.Name())
		case other.HasQuorum():
			return fmt.Errorf("the cluster has a quorum, says %s; start this controller, or replace it", other.Name())
		}
		reachable[other.Status.GetMember().GetId()] = true
		if last := lastEntryOf(other, survivor.Last); last.IsAheadOf(newest) {
			ahead, newest = &others[i], last
		}
	}
	voters, reachableVoters, votes := 0, 0, false
	for _, server := range survivor.Servers {
		if !server.Voter {
			continue
		}
		voters++
		votes = votes || server.ID == survivor.ID
		if reachable[server.ID] {
			reachableVoters++
		}
	}
	switch {
	case voters == 1 && votes:
		return ErrAlone
	case 2*reachableVoters > voters:
		return fmt.Errorf("%d of the %d voters are reachable, which is a quorum; start this controller, and let them elect a leader",
			reachableVoters, voters)
	case ahead != nil:
		return fmt.Errorf("%s is further ahead: its log ends at entry %d, and this one's at %d. Run `muster cluster recover` there",
			ahead.Name(), newest.Index, survivor.Last.Index)
	}
	return nil
}

// lastEntryOf returns the end of a controller's log. An older controller tells only what it has applied, which is committed.
func lastEntryOf(other Answer, own replica.LogPosition) replica.LogPosition {
	if status := other.Status; status.LastLogIndex != 0 {
		return replica.LogPosition{Index: status.LastLogIndex, Term: status.LastLogTerm}
	}
	return replica.LogPosition{Index: other.Status.GetRevision().GetIndex(), Term: own.Term}
}
