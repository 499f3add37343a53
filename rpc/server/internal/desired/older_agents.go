package desired

import (
	"google.golang.org/protobuf/proto"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// restrainOlderAgent keeps an agent of release 0.11 or before, which reads no policy, from doing what the job's policy
// forbids. It gets the options that turn those actions off. Only later agents delay fencing.
func restrainOlderAgent(view desiredView, d *nodev1.DesiredAttempt, node uint32) {
	spec := d.Job.Spec
	if spec.GetRecovery().GetPolicy() == nil || view.Node(node).GetSpec().GetDelaysFencing() {
		return
	}
	isUnderstood := spec.Checkpoint.GetLayout() == nil
	mayMove := isUnderstood && policy.Acts(spec, policy.BadSave) && policy.Acts(spec, policy.StalePointer)
	mayDelete := isUnderstood && policy.Acts(spec, policy.OldSave)
	if mayMove && mayDelete && !policy.Observes(spec) {
		return
	}
	d.Job = proto.CloneOf(d.Job)
	if options := d.Job.Spec.Checkpoint; options != nil {
		options.LeaveInPlace = options.LeaveInPlace || !mayMove
		if !mayDelete {
			options.Keep, d.Prunable, d.Retention = 0, nil, nil
		}
	}
	if policy.Observes(spec) && spec.Recovery.Hang.GetNeedsTwoSignals() { // It would attach to the processes for their stacks.
		d.Job.Spec.Recovery.Hang, d.Watch, d.InspectsHang = nil, nil, 0
	}
}
