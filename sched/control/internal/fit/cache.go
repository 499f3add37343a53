package fit

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// maxFitVerdicts bounds the request classes whose verdict is cached, to a few MB. A full cache is emptied.
	maxFitVerdicts = 4096
	// maxResolved bounds the requests with a constraint or a segment size that one idle cluster judges before it is built again.
	// The planner keeps up to one byte per node for each, so this allows 50 MB at 10,000 nodes.
	maxResolved = 4096
)

// Checker caches the planner's verdicts by request class. The zero value is ready to use.
type Checker struct {
	width widthChecker

	// planning guards cluster and resolved, and is taken before mu. Cached verdicts do not wait for it.
	planning sync.Mutex
	cluster  *idleCluster
	// resolved counts against maxResolved.
	resolved int

	// mu guards the fields below. Invariant: they change only while planning is held too, and verdicts hold for inventory.
	mu        sync.RWMutex
	inventory inventory
	verdicts  map[fitClass]fitVerdict
}

// inventory identifies everything in the state that a verdict depends on and that is not part of the request class.
type inventory struct{ nodeSpecs, configuration, reservations state.Rev }

func inventoryOf(v *fsm.View) inventory {
	return inventory{v.NodeSpecsChanged(), state.RevOf(v.ConfigurationRevision()), v.EntriesChanged(state.EntryReservation)}
}

// fitClass is a hash of a query. Its size is fixed although a request may list 20,000 nodes.
type fitClass [sha256.Size]byte

// class hashes the whole resource request, so that a new job option needs no change here.
func (q *fitQuery) class() fitClass {
	key := make([]byte, 0, 256)
	for _, text := range []string{q.partition, q.reservation} {
		key = append(append(key, text...), 0)
	}
	for _, number := range []uint32{q.request.Spares, q.request.SparePercent, uint32(len(q.limits))} {
		key = binary.BigEndian.AppendUint32(key, number)
	}
	key = strconv.AppendBool(key, q.request.Elastic)
	for _, limit := range q.limits {
		key = fmt.Appendf(key, "%q%d%d", limit.Name, limit.Each, limit.EachNode)
	}
	// The only error is invalid UTF-8, which decoding the request has ruled out.
	key, _ = proto.MarshalOptions{Deterministic: true}.MarshalAppend(key, q.resources)
	return sha256.Sum256(key)
}

type fitVerdict struct {
	// refusal is nil if the request fits.
	refusal *apiv1.ErrorDetail
	// survivesNewNodes is set if more nodes cannot change the verdict. While thousands of nodes register, this spares
	// each submission a new index of all nodes.
	survivesNewNodes bool
}

// checkQuery returns the refusal of a query, or nil. The caller must not change the result.
func (f *Checker) checkQuery(v *fsm.View, q *fitQuery) *apiv1.ErrorDetail {
	class := q.class()
	if verdict, known := f.lookUp(v, class); known {
		return verdict.refusal
	}
	f.planning.Lock()
	defer f.planning.Unlock()
	hasPanicked := true
	defer func() {
		if hasPanicked {
			f.cluster = nil // The next query builds it anew.
		}
	}()
	refusal := f.judgeQuery(v, q, class)
	hasPanicked = false
	return refusal
}

// judgeQuery is checkQuery for a caller that holds planning.
func (f *Checker) judgeQuery(v *fsm.View, q *fitQuery, class fitClass) *apiv1.ErrorDetail {
	f.catchUp(v)
	verdict, known := f.verdicts[class]
	if known {
		return verdict.refusal
	}
	verdict.refusal = f.cluster.judge(q)
	for _, r := range shape.Components(q.resources) {
		if r.GetConstraint() != "" || r.GetSegment() > 0 || r.GetTmpDiskMb() > 0 || r.GetPrefer() != "" {
			f.resolved++
		}
	}
	// A new node may interrupt a contiguous range, be the last one whose size was unknown, or take a share that no spare can hold.
	hasSpares := q.request.Spares > 0 || q.request.SparePercent > 0
	contiguous := slices.ContainsFunc(shape.Components(q.resources), (*apiv1.ResourceRequest).GetContiguous)
	verdict.survivesNewNodes = verdict.refusal == nil && !contiguous && !hasSpares && f.cluster.knowsNodes(q)
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.verdicts) >= maxFitVerdicts {
		clear(f.verdicts)
	}
	f.verdicts[class] = verdict
	return verdict.refusal
}

func (f *Checker) lookUp(v *fsm.View, class fitClass) (verdict fitVerdict, known bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	verdict, known = f.verdicts[class]
	return verdict, known && f.inventory == inventoryOf(v)
}

// catchUp brings the idle cluster up to v and drops the verdicts that may have changed. A caller
// whose view is older than the idle cluster gets the newer answer.
func (f *Checker) catchUp(v *fsm.View) {
	current := inventoryOf(v)
	startAgain := f.cluster == nil || f.resolved >= maxResolved
	var change inventoryChange
	switch {
	case startAgain:
		f.cluster, f.resolved = newIdleCluster(v), 0
		change = changedOtherwise
	case current == f.inventory || records.CompareRevisions(v.Revision(), f.cluster.revision) < 0:
		return
	default:
		change = f.cluster.update(v, current.configuration != f.inventory.configuration)
		if current.configuration != f.inventory.configuration || current.reservations != f.inventory.reservations {
			change = changedOtherwise
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.inventory = current
	switch change {
	case nothingChanged:
	case nodesAdded:
		maps.DeleteFunc(f.verdicts, func(_ fitClass, verdict fitVerdict) bool { return !verdict.survivesNewNodes })
	case changedOtherwise:
		f.verdicts = map[fitClass]fitVerdict{}
	}
}
