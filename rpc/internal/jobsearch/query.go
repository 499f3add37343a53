package jobsearch

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/archive/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	defaultRows = 50
	// maxRows keeps an answer under about 100 KB with names of usual length.
	maxRows = 500
	// maxFilterItems and maxFilterBytes bound the cost of testing a job, and the keys of shared answers.
	maxFilterItems = 100
	maxFilterBytes = 8 << 10
	// maxFilterNodes bounds the names that each search expands and looks up.
	maxFilterNodes = 1 << 16
)

// Validate returns the field that is wrong in a request and a message about it, or empty strings.
func Validate(request *queryv1.SearchJobsRequest) (field, message string) {
	filter := request.Filter
	items := len(filter.GetStates()) + len(filter.GetReasons()) + len(filter.GetInterventions()) +
		len(filter.GetUsers()) + len(filter.GetAccounts()) + len(filter.GetPartitions())
	isInvalid := func(t *timestamppb.Timestamp) bool { return t != nil && !t.IsValid() }
	switch {
	case request.Limit > maxRows:
		return "limit", fmt.Sprintf("a page has at most %d rows, not %d; use offset for the rest", maxRows, request.Limit)
	case queryv1.JobSortKey_name[int32(request.Sort)] == "":
		return "sort", fmt.Sprintf("unknown sort key %d; use a value of JobSortKey", request.Sort)
	case items > maxFilterItems || proto.Size(filter) > maxFilterBytes:
		return "filter", fmt.Sprintf("the filter has more than %d list items or %d bytes; shorten it", maxFilterItems, maxFilterBytes)
	case isInvalid(filter.GetEndedSince()) || isInvalid(filter.GetSubmittedBefore()):
		return "filter", "ended_since or submitted_before is not a valid time; use a year from 1 to 9999"
	}
	nodes, err := notation.Count(filter.GetNode())
	if err != nil {
		return "filter", fmt.Sprintf("the node filter is not a host list such as n1,n[4-7]: %v", err)
	}
	if nodes > maxFilterNodes {
		return "filter", fmt.Sprintf("the host list of the node filter has %d names; use at most %d", nodes, maxFilterNodes)
	}
	return "", ""
}

// query is a valid request of one caller.
type query struct {
	*queryv1.SearchJobsRequest
	callerUID uint32
	// visible is nil if the caller sees all jobs.
	visible *store.Visibility
	// userUIDs are the ids of the filter's users; empty if any is unknown. They only narrow the search of the history store.
	userUIDs []uint32

	namePart          []byte
	sinceNs, beforeNs int64
	// lowerName is memory that matchesName reuses.
	lowerName []byte
}

func newQuery(view *fsm.View, caller *apiv1.Principal, request *queryv1.SearchJobsRequest) *query {
	request = proto.CloneOf(request)
	request.Read = nil
	request.Limit = cmp.Or(request.Limit, defaultRows)
	request.Filter = cmp.Or(request.Filter, &queryv1.JobSearchFilter{})
	if request.Filter.WithSubaccounts {
		request.Filter.Accounts = view.WithSubaccounts(request.Filter.Accounts)
	}
	return &query{
		SearchJobsRequest: request, callerUID: caller.Uid, visible: visibilityOf(view, caller),
		namePart: appendLowerASCII(nil, request.Filter.NameContains),
		sinceNs:  boundNs(request.Filter.EndedSince, math.MinInt64),
		beforeNs: boundNs(request.Filter.SubmittedBefore, math.MaxInt64),
	}
}

func boundNs(t *timestamppb.Timestamp, ifOpen int64) int64 {
	if t == nil {
		return ifOpen
	}
	return int64(t.AsTime().Sub(time.Unix(0, 0))) // Sub saturates
}

// answerKey is equal for queries that have the same answer in one index.
type answerKey struct {
	request, visibility string
	// ownUID is set if the filter asks for the caller's jobs.
	ownUID uint32
}

func (q *query) key() (answerKey, error) {
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(q.SearchJobsRequest)
	key := answerKey{request: string(encoded)}
	if q.Filter.Mine {
		key.ownUID = q.callerUID
	}
	if q.visible != nil {
		key.visibility = fmt.Sprintf("%d %q %q", q.visible.UID, q.visible.OwnAccounts, q.visible.SharedAccounts)
	}
	return key, err
}

func (q *query) matchesClass(c *class) bool {
	filter := q.Filter
	if !isVisible(q.visible, c) || (filter.Mine && c.uid != q.callerUID) {
		return false
	}
	if !allows(filter.Users, c.user) || !allows(filter.Accounts, c.account) {
		return false
	}
	if filter.Reservation != "" && !listContains(c.reservations, filter.Reservation) {
		return false
	}
	isCandidate := func(partition string) bool { return listContains(c.candidates, partition) }
	return allows(filter.Partitions, c.partition) || slices.ContainsFunc(filter.Partitions, isCandidate)
}

// matchesJob tests the conditions other than class, node and state.
func (q *query) matchesJob(e *entry) bool {
	if q.Filter.ArrayJobId != 0 && e.array != q.Filter.ArrayJobId {
		return false
	}
	endedEarlier := e.endNs != 0 && e.endNs < q.sinceNs
	if endedEarlier || e.submitNs >= q.beforeNs {
		return false
	}
	return allows(q.Filter.Interventions, e.intervention) && q.matchesName(e.name)
}

func (q *query) matchesState(e *entry) bool {
	if len(q.Filter.Reasons) > 0 && e.state != pending {
		return false
	}
	return allows(q.Filter.States, e.state) && allows(q.Filter.Reasons, e.reason)
}

// nodeTest returns the filter's condition on a job's attempts; nil if it has none.
func (q *query) nodeTest(view *fsm.View) func(iter.Seq[*apiv1.Attempt]) bool {
	if q.Filter.Node == "" {
		return nil
	}
	wanted := nodeNumbers(view, q.Filter.Node)
	isWanted := func(number uint32) bool { return int(number) < len(wanted) && wanted[number] }
	found := false
	hasNode := func(group *apiv1.NodeGroup) bool { return slices.ContainsFunc(group.Nodes, isWanted) }
	visit := func(attempt *apiv1.Attempt) bool {
		found = slices.ContainsFunc(attempt.Placement.GetGroups(), hasNode)
		return !found
	}
	return func(attempts iter.Seq[*apiv1.Attempt]) bool {
		found = false
		if len(wanted) > 0 {
			attempts(visit) // a range loop would allocate for each job
		}
		return found
	}
}

// nodeNumbers marks the nodes of a host list by their numbers. An unknown name marks nothing.
func nodeNumbers(view *fsm.View, hostList string) (marked []bool) {
	names, _ := notation.Expand(hostList) // Validate has checked the list
	for _, name := range names {
		node := view.NodeByName(name)
		if node == nil {
			node = view.RemovedNode(name)
		}
		if node == nil {
			continue
		}
		for int(node.Number) >= len(marked) {
			marked = append(marked, false)
		}
		marked[node.Number] = true
	}
	return marked
}

// allows reports whether a list of a filter has a value, or is empty.
func allows[T comparable](list []T, value T) bool {
	return len(list) == 0 || slices.Contains(list, value)
}

func listContains(commaSeparated, name string) bool {
	return commaSeparated != "" && slices.Contains(strings.Split(commaSeparated, ","), name)
}

func (q *query) matchesName(name string) bool {
	if len(q.namePart) == 0 {
		return true
	}
	q.lowerName = appendLowerASCII(q.lowerName[:0], name)
	return bytes.Contains(q.lowerName, q.namePart)
}

// appendLowerASCII converts as SQLite's lower does, so that a name matches equally before and after its job is archived.
func appendLowerASCII(lower []byte, text string) []byte {
	for _, b := range []byte(text) {
		if 'A' <= b && b <= 'Z' {
			b += 'a' - 'A'
		}
		lower = append(lower, b)
	}
	return lower
}
