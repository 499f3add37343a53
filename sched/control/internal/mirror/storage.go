package mirror

import (
	"maps"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
)

const (
	// storageOwner is the owner of the node conditions that report storage and name service outages.
	storageOwner = "storage"
	// outageRetry is how long a job waits for nodes to report the end of an outage before it is tried anyway.
	outageRetry = 10 * time.Minute
)

// outages keeps jobs that ran into a storage outage off the nodes that report the same outage. So such a job waits for a good
// node, with a backfill reservation, instead of failing again and again on a free node that is not.
type outages struct {
	// codes are the condition codes of the nodes that report outages.
	codes map[uint32][]string
	// jobs wait after an outage. stale says that codes changed since they were translated.
	jobs  map[uint32]bool
	stale bool
}

// noteNode takes in a node's conditions; n is nil if the node was removed.
func (o *outages) noteNode(number uint32, n *apiv1.Node) {
	var codes []string
	for _, c := range n.GetConditions() {
		if c.Owner == storageOwner {
			codes = append(codes, c.Code)
		}
	}
	if slices.Equal(codes, o.codes[number]) {
		return
	}
	if o.codes == nil {
		o.codes = map[uint32][]string{}
	}
	o.codes[number], o.stale = codes, true
	if codes == nil {
		delete(o.codes, number)
	}
}

// takeStale returns the jobs that must be translated again.
func (o *outages) takeStale() []uint32 {
	if !o.stale {
		return nil
	}
	jobs := slices.Sorted(maps.Keys(o.jobs))
	o.jobs, o.stale = nil, false
	return jobs
}

// avoid excludes the nodes that report a job's outage. If too few others exist, it delays the job instead.
func (o *outages) avoid(v *fsm.View, j *apiv1.Job, waiting *sched.Job) {
	code := j.Status.GetStorageFault().GetCode()
	if code == "" || j.Status.StorageFailures == 0 {
		return
	}
	if o.jobs == nil {
		o.jobs = map[uint32]bool{}
	}
	o.jobs[j.Id] = true
	var affected []*apiv1.Node
	for _, number := range slices.Sorted(maps.Keys(o.codes)) {
		if slices.Contains(o.codes[number], code) {
			affected = append(affected, v.Node(number))
		}
	}
	if len(affected) == 0 {
		return
	}
	if !fitsWithout(v, j, waiting.Partitions, affected) {
		if j.Status.NotBefore != nil {
			waiting.RetryAt += sched.Time(outageRetry.Milliseconds())
		}
		return
	}
	var names []string
	for _, n := range affected {
		names = append(names, n.Spec.Name)
	}
	exclude(waiting, names)
}

func exclude(waiting *sched.Job, names []string) {
	waiting.Request.Exclude = slices.Concat(waiting.Request.Exclude, names)
	for i := range waiting.Request.Components {
		component := &waiting.Request.Components[i]
		component.Exclude = slices.Concat(component.Exclude, names)
	}
}

// fitsWithout reports whether one of a job's partitions has enough nodes besides the affected ones and those that it excludes.
func fitsWithout(v *fsm.View, j *apiv1.Job, partitions []string, affected []*apiv1.Node) bool {
	asked := j.Spec.Resources
	unusable := map[uint32]bool{}
	for _, n := range affected {
		if namesNode(asked, n.Spec.Name) {
			return false
		}
		unusable[n.Number] = true
	}
	for _, name := range asked.GetExclude() {
		if n := v.NodeByName(name); n != nil {
			unusable[n.Number] = true
		}
	}
	return slices.ContainsFunc(partitions, func(name string) bool {
		members := v.PartitionNodes(name)
		left := members.Len()
		for number := range unusable {
			if members.Has(number) {
				left--
			}
		}
		return left >= int(shape.Of(asked).NodesMin)
	})
}

// namesNode reports whether a request, or one of its components, asks for a node by name.
func namesNode(asked *apiv1.ResourceRequest, node string) bool {
	return slices.ContainsFunc(shape.Components(asked), func(c *apiv1.ResourceRequest) bool { return slices.Contains(c.GetNodeList(), node) })
}
