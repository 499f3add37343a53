package environ

import nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

// groupVariables describe replica groups. A job that is submitted from one with groups must not inherit them.
var groupVariables = []string{
	"MUSTER_GROUP_SIZE", "MUSTER_GROUPS", "MUSTER_MEMBERS_FILE", "MUSTER_GROUP", "MUSTER_GROUP_RANK", "MUSTER_GROUP_RESTARTS", "MUSTER_GENERATION",
}

func (r Request) groups(v *vars) {
	for _, name := range groupVariables {
		v.unset(name)
	}
	if isGroupStep(r.Step) || r.Step.GetStep().GetResume() != nil {
		v.unset("MUSTER_CHECKPOINT_PATH") // Late has the step's own, which may differ from the script's.
		v.unset("MUSTER_CHECKPOINT_STEP")
	}
	size := uint64(r.Order.GetJob().GetSpec().GetRecovery().GetGroupSize())
	if size == 0 {
		return
	}
	v.setNumber("MUSTER_GROUP_SIZE", size)
	v.setNumber("MUSTER_GROUPS", CountNodes(r.Order.GetNodeList())/size)
	v.setIf("MUSTER_MEMBERS_FILE", r.NoticeFile+MembersSuffix)
	v.setNumber("MUSTER_GENERATION", uint64(r.Order.GetGeneration()))
	if isGroupStep(r.Step) {
		r.groupMember(v)
	}
}

// groupMember says where a task is in its group or replica. A service's script has no group, and is replica 0.
func (r Request) groupMember(v *vars) {
	group := r.Step.GetStep().GetSpec().GetGroup()
	v.setNumber("MUSTER_GROUP", uint64(group.GetIndex()))
	v.setNumber("MUSTER_GROUP_RANK", uint64(r.Step.GetNodeIndex()))
	v.setNumber("MUSTER_GROUP_RESTARTS", uint64(group.GetRestarts()))
}

// MembersSuffix makes the path of the members file from that of the notice file.
const MembersSuffix = ".members"

func isGroupStep(step *nodev1.DesiredStep) bool { return step.GetStep().GetSpec().GetGroup() != nil }
