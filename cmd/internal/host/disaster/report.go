package disaster

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/proto/adoption"
	"github.com/muster-hpc/muster/proto/suspension"
)

// Outcome is the result of a restore or recovery.
type Outcome struct {
	Cluster     string `json:"cluster"`
	ClusterID   string `json:"clusterId"`
	Incarnation uint64 `json:"incarnation,string"`
	// StateTime is the time of the restored state: later changes are lost.
	StateTime time.Time `json:"stateTime"`
	LastJobID uint32    `json:"lastJobId"`
	NextJobID uint32    `json:"nextJobId"`
	// OldFiles is the directory with the controller's former state; empty if it had none.
	OldFiles string `json:"oldFiles,omitempty"`
}

// OutcomeOf describes what replica.Restore has done.
func OutcomeOf(restored *replica.Restored) *Outcome {
	view := restored.View
	restore := records.LastRestore(view)
	return &Outcome{
		Cluster: view.Configuration().GetClusterName(), ClusterID: view.ClusterID(), Incarnation: restore.Incarnation,
		StateTime: restore.StateTime.AsTime(), LastJobID: restore.LastJobId, NextJobID: view.NextJobID(), OldFiles: restored.Aside,
	}
}

// Write says in one or two lines what was done.
func (o *Outcome) Write(w io.Writer) {
	fmt.Fprintf(w, "Cluster %s continues in incarnation %d with one controller.\n", o.Cluster, o.Incarnation)
	if o.OldFiles != "" {
		fmt.Fprintf(w, "The old files are in %s.\n", o.OldFiles)
	}
}

// RaisesLevel reports whether restoring a state raises its feature level.
func RaisesLevel(state *fsm.View) bool { return state.Level() < level.Min }

// WriteLoss says what continuing from a state loses and changes.
func WriteLoss(w io.Writer, state *fsm.View, r replica.Restoration) {
	lastJob, stateTime := state.NextJobID()-1, state.StateTime()
	fmt.Fprintf(w, "Cluster:    %s (id %s)\n", state.Configuration().GetClusterName(), state.ClusterID())
	fmt.Fprintf(w, "Last entry: %d, written %s (%v ago)\n", state.Revision().GetIndex(), stateTime.Local().Format(time.RFC3339),
		max(0, time.Since(stateTime)).Round(time.Second))
	fmt.Fprintf(w, "Lost:       changes after that entry, and jobs above id %d unless they are running\n", lastJob)
	fmt.Fprintf(w, "Job ids:    continue at %d\n", replica.FirstJobIDAfterRestore(state, r.JobIDsAbove))
	var replaced []string
	for member := range state.Members() {
		if member.Name != r.Member.Name {
			replaced = append(replaced, member.Name)
		}
	}
	if len(replaced) > 0 {
		slices.Sort(replaced)
		fmt.Fprintf(w, "Replaced:   controllers %s, whose state is refused from now on\n", strings.Join(replaced, ", "))
	}
	writeLateNodes(w, state)
	fmt.Fprint(w, "Undone:     later cancellations, drains, checkpoint pins and changes of the configuration; repeat them.\n"+
		"            Once the nodes have reported, `muster cluster held` lists the jobs that need a decision\n")
	writeAccess(w, state)
	writeSuspendedJobs(w, state)
	if access.HasLiveTokens(state) {
		fmt.Fprintln(w, "Tokens:     suspended, because revocations may be lost; repeat those, then run `muster token reinstate --all`")
	}
	if RaisesLevel(state) {
		fmt.Fprintf(w, "Level:      raised from %d to %d; controllers of an earlier release cannot join\n", state.Level(), level.Min)
	}
}

// writeAccess says what becomes of the access that was revoked after the state.
func writeAccess(w io.Writer, state *fsm.View) {
	if state.Level() < level.BoundedSecrets {
		fmt.Fprintln(w, "Access:     hosts, operators, admins and join tokens that were revoked later are accepted again; revoke them again")
		return
	}
	fmt.Fprint(w, "Access:     join tokens are suspended until `muster join-token reinstate`. Hosts, operators and admins that most nodes\n"+
		"            remember as revoked are revoked again; check `muster hosts` and `sacctmgr show user` once the nodes have reported\n")
}

// writeLateNodes says what becomes of the nodes and machines that the state does not know.
func writeLateNodes(w io.Writer, state *fsm.View) {
	settings, minutes := state.Settings(), int(adoption.Wait.Minutes())
	selfFence := time.Duration(settings.GetLeaseMs()+settings.GetFenceWindowMs()) * time.Millisecond
	fmt.Fprintf(w, "Late nodes: nodes that joined after that entry are not told of a new address; set `controllers` in their agent.yaml and run\n"+
		"            `muster host restart`. Their jobs are adopted then, but jobs with --requeue stop about %v after this controller\n"+
		"            starts, and jobs that also run on other nodes after %d minutes\n", selfFence, minutes)
	for _, pool := range state.Configuration().GetNodePools() {
		if pool.GetPrograms() != nil {
			fmt.Fprintf(w, "Pool:       %s requests no powered-down node for %d minutes, and then suspends those that have not reported;\n"+
				"            `muster pools down NODES` ends the wait for nodes that run no job\n", pool.Name, minutes)
		}
	}
}

// writeSuspendedJobs warns of the jobs that stay stopped until an operator acts. A job that was suspended for another resumes by itself.
func writeSuspendedJobs(w io.Writer, state *fsm.View) {
	count := 0
	for attempt := range state.LiveAttempts() {
		if suspension.Holds(attempt.Suspension) && attempt.Suspension.ByOperator {
			count++
		}
	}
	if count > 0 {
		fmt.Fprintf(w, "Suspended:  jobs that an operator had suspended (%d) are suspended again, even if they were resumed since;\n"+
			"            list them with `squeue -t suspended`, and run `scontrol resume JOB`\n", count)
	}
}

// WriteUncommitted names the entries of a survivor's log that a quorum may never have had. applied is the last index that the
// controller was seen to have applied, or 0.
func WriteUncommitted(w io.Writer, survivor *replica.Survivor, applied uint64) {
	first, last := max(applied, survivor.SnapshotIndex)+1, survivor.Machine.Publish().Revision().GetIndex()
	if first > last {
		fmt.Fprintln(w, "In doubt:   nothing; every entry was committed")
		return
	}
	fmt.Fprintf(w, "In doubt:   entries %d to %d may not all have been committed; they are kept, so a request that failed may take effect\n", first, last)
}

// NamesInUse returns the replaced controllers whose names cannot join again until an operator removes their hosts.
func NamesInUse(state *fsm.View, restoredOn string) []string {
	var names []string
	for member := range state.Members() {
		if member.Name != restoredOn && state.NodeByName(member.Name) != nil {
			names = append(names, member.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
