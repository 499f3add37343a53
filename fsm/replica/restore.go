package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// RestoreJobIDGap is how many job ids a restore skips, for the jobs that were submitted after the restored state.
	RestoreJobIDGap = 1_000_000
	// restoreIncarnationGap is the least by which a restore raises the incarnation. It is more than a leader accepts on the word of
	// a node, so that replaced controllers cannot take the new incarnation for a rollback of their own and overtake it.
	restoreIncarnationGap = 10_000
	// maxClockLag is how far the clock of the restoring host may be behind the time of the state. A restore's incarnation is its time.
	maxClockLag = time.Minute
	// maxFormerMembers bounds the replaced controllers that a state remembers, because the leader keeps calling each.
	maxFormerMembers = 32
)

// Restoration describes the one controller of a cluster that continues from an older state.
type Restoration struct {
	// Dir is the data directory. Member files that it has are set aside; certificates stay.
	Dir string
	// Member has the controller's name, addresses and version. Its id is ignored.
	Member *apiv1.Member
	// Source says where the state came from, for people.
	Source string
	// JobIDsAbove makes job ids continue above it, if that is beyond RestoreJobIDGap.
	JobIDsAbove uint32
	// Time is the present; zero means the clock's. It becomes the incarnation, so that a later restore of the same state is higher.
	Time time.Time

	afterStep func() error
}

// Restored is the outcome of Restore.
type Restored struct {
	// View is the state with which the controller starts.
	View *fsm.View
	// ID is the new member's id.
	ID string
	// Aside is the directory with the former member's files; empty if there were none.
	Aside string
}

// Restore begins a new incarnation of the state in machine, and writes it to a data directory as a cluster of one new member. A
// state below level.Min is raised to that level. If Restore is interrupted, the directory holds the old member or the new one.
func Restore(machine *fsm.Machine, r Restoration) (*Restored, error) {
	if r.Time.IsZero() {
		r.Time = time.Now()
	}
	old := machine.Publish()
	if err := CheckRestorable(old, r); err != nil {
		return nil, err
	}
	s, err := beginSeed(r.Dir)
	if err != nil {
		return nil, fmt.Errorf("prepare %s: %w", r.Dir, err)
	}
	defer s.abandon()
	s.afterStep = r.afterStep
	index, term := old.Revision().GetIndex()+1, fsm.PositionOf(old).GetTerm().GetTerm()+1
	if err := applyAll(machine, index, term, restoreCommands(old, r, s.id)); err != nil {
		return nil, fmt.Errorf("begin a new incarnation: %w", err)
	}
	restored := &Restored{View: machine.Publish(), ID: s.id}
	if err := s.write(restored.View, index, term, r.Member.GetRaftAddress()); err != nil {
		return nil, fmt.Errorf("write the state to %s: %w", r.Dir, err)
	}
	if restored.Aside, err = s.commit(r.Time); err != nil {
		return nil, fmt.Errorf("install the state in %s: %w", r.Dir, err)
	}
	return restored, nil
}

// CheckRestorable says why Restore would refuse a state, without touching a file.
func CheckRestorable(state *fsm.View, r Restoration) error {
	if r.Time.IsZero() {
		r.Time = time.Now()
	}
	switch {
	case !state.Bootstrapped():
		return errors.New("the state belongs to no cluster")
	case r.Member.GetName() == "" || r.Member.GetRaftAddress() == "":
		return errors.New("the controller needs a name and a Raft address")
	case state.StateTime().Sub(r.Time) > maxClockLag:
		return fmt.Errorf("this host's clock (%s) is behind the time of the state (%s): set the clock first",
			r.Time.UTC().Format(time.RFC3339), state.StateTime().UTC().Format(time.RFC3339))
	case FirstJobIDAfterRestore(state, r.JobIDsAbove) >= uint64(^uint32(0)):
		return errors.New("no job ids are left above those to skip")
	}
	return nil
}

// FirstJobIDAfterRestore returns the id of the first job that is submitted after a restore.
func FirstJobIDAfterRestore(state *fsm.View, jobIDsAbove uint32) uint64 {
	return max(uint64(state.NextJobID())+RestoreJobIDGap, uint64(jobIDsAbove)+1)
}

// HostsFreedByRestore returns the hosts of the lost controllers that a restore removes, so that their names can join again. A host
// that is also a node stays, because its agent may still run jobs. So do hosts that did not join with a token: they have no record.
func HostsFreedByRestore(state *fsm.View, restoredOn string) []string {
	var names []string
	for member := range state.Members() {
		isRegistered := access.HostRecord(state, member.Name) != nil
		if isRegistered && member.Name != restoredOn && state.NodeByName(member.Name) == nil {
			names = append(names, member.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// restoreCommands replace the members, raise the level if necessary, and begin the incarnation.
func restoreCommands(old *fsm.View, r Restoration, id string) []*logv1.Command {
	// Jobs submitted before the restore are told from later ones by their time, so the restore is strictly after the state.
	now := timestamppb.New(r.Time)
	if !r.Time.After(old.StateTime()) {
		now = timestamppb.New(old.StateTime().Add(time.Microsecond))
	}
	commands := takeOverCommands(old, r.Member, id)
	if names := HostsFreedByRestore(old, r.Member.Name); len(names) > 0 {
		remove := &apiv1.ChangeHostsRequest{Names: names, Change: &apiv1.ChangeHostsRequest_Remove{Remove: true}}
		commands = append(commands, &logv1.Command{Op: &logv1.Command_ChangeHosts{ChangeHosts: &logv1.ChangeHosts{Request: remove}}})
	}

	former := slices.Concat(slices.Collect(old.Members()), records.LastRestore(old).GetFormerMembers())
	restore := &logv1.Restore{
		Incarnation: max(old.Incarnation()+restoreIncarnationGap, uint64(r.Time.UnixMilli())), Time: now, Source: r.Source,
		StateRevision: old.Revision(), StateTime: old.Now(), LastJobId: old.NextJobID() - 1, LastNodeNumber: old.NextNodeNumber() - 1,
		FormerMembers: former[:min(len(former), maxFormerMembers)],
	}
	if unsettled := records.OpenRestore(old); unsettled != nil { // the nodes have yet to report what followed that older state
		restore.StateRevision, restore.StateTime = unsettled.StateRevision, unsettled.StateTime
		restore.LastJobId, restore.LastNodeNumber = unsettled.LastJobId, unsettled.LastNodeNumber
	}
	firstJobID := uint32(FirstJobIDAfterRestore(old, r.JobIDsAbove))
	commands = append(commands, &logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{
		Incarnation: restore.Incarnation, JobIdsAbove: firstJobID - 1,
		Rollback: &logv1.Rollback{Time: now, Found: fsm.PositionOf(old), NextJobId: firstJobID, Restore: restore},
	}}})
	stampCommands(commands, r.Member.Name, now)
	return commands
}

// takeOverCommands make one controller, under a new id, the only member, and raise a level below level.Min.
func takeOverCommands(old *fsm.View, self *apiv1.Member, id string) (commands []*logv1.Command) {
	announce := func(member *apiv1.Member, remove bool) {
		commands = append(commands, &logv1.Command{Op: &logv1.Command_AnnounceMember{AnnounceMember: &logv1.AnnounceMember{Member: member, Remove: remove}}})
	}
	for member := range old.Members() {
		announce(member, true)
	}
	announce(&apiv1.Member{
		Id: id, Name: self.Name, RaftAddress: self.RaftAddress, ApiAddress: self.ApiAddress,
		SupportedLevel: level.Max, Version: self.Version,
	}, false)
	if old.Level() < level.Min {
		commands = append(commands, &logv1.Command{Op: &logv1.Command_RaiseLevel{RaiseLevel: &logv1.RaiseLevel{Level: level.Min}}})
	}
	return commands
}

// stampCommands fills in what Propose and the proposing controller would.
func stampCommands(commands []*logv1.Command, controller string, now *timestamppb.Timestamp) {
	for _, command := range commands {
		command.Principal = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: controller}
		command.ProposedAt, command.Level = now, fsm.LevelOf(command)
	}
}

// applyAll applies commands as one entry. A refusal is an error.
func applyAll(machine *fsm.Machine, index, term uint64, commands []*logv1.Command) error {
	entry, err := proto.Marshal(&logv1.Batch{Commands: commands})
	if err != nil {
		return err
	}
	results, err := machine.Apply(index, term, entry)
	if err != nil {
		return err
	}
	for _, result := range results {
		if result.Refusal != nil {
			return errors.New(result.Refusal.Sentence)
		}
	}
	return nil
}
