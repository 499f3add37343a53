// Package fetch reads listings of the cluster to their end and turns failures into Slurm's words.
//
// Invariants: every page is read; the listing's age is that of its first page.
//
// It is called by the commands of cmd/internal/slurm. It keeps nothing.
package fetch

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/reserved"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// MinJobAge is for how long a finished job is shown by listings that do not name it, as Slurm's MinJobAge; a row of
// docs/limits.md.
const MinJobAge = 300 * time.Second

// pageSize is how many jobs are asked for at once; the server's default.
const pageSize = 10_000

// detailedPageSize applies unless jobs are brief. With its steps, such a page takes about 25 MB once it is decoded.
const detailedPageSize = 5000

// Listing is what ListJobs returned.
type Listing struct {
	// Jobs by id.
	Jobs []*apiv1.Job
	// Steps, if asked for.
	Steps []*apiv1.Step
	// Now is the state time of the first page.
	Now time.Time
}

// Jobs reads all pages of a listing, and keeps them. A listing that may have the whole queue needs EachPage.
func Jobs(ctx context.Context, cluster session.Cluster, request *apiv1.ListJobsRequest) (*Listing, error) {
	all := &Listing{}
	err := EachPage(ctx, cluster, request, func(page *Listing) error {
		all.Jobs, all.Steps, all.Now = append(all.Jobs, page.Jobs...), append(all.Steps, page.Steps...), page.Now
		return nil
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// EachPage calls visit for each page of a listing, which has at least one. A page has all listed steps of its jobs.
func EachPage(ctx context.Context, cluster session.Cluster, request *apiv1.ListJobsRequest, visit func(*Listing) error) error {
	return visitPages(request, visit, func() (*apiv1.ListJobsResponse, error) { return cluster.Jobs().ListJobs(ctx, request) })
}

func visitPages(request *apiv1.ListJobsRequest, visit func(*Listing) error, ask func() (*apiv1.ListJobsResponse, error)) error {
	size := uint32(detailedPageSize)
	if request.Brief {
		size = pageSize
	}
	var now time.Time
	for token := ""; ; {
		request.Page = &apiv1.Page{Size: size, Token: token}
		answer, err := ask()
		if err != nil {
			return err
		}
		if token == "" {
			now = StateTime(answer.GetInfo())
		}
		token = answer.GetNextToken()
		if err := visit(&Listing{Jobs: answer.GetJobs(), Steps: answer.GetSteps(), Now: now}); err != nil || token == "" {
			return err
		}
	}
}

// StateTime is the state time of an answer, or the local clock's if it has none.
func StateTime(info *apiv1.ReadInfo) time.Time {
	if at := info.GetStateTime(); at != nil {
		return at.AsTime().In(time.Local)
	}
	return time.Now()
}

// Recent is the bound before which finished jobs are not listed.
func Recent(now time.Time) *timestamppb.Timestamp { return timestamppb.New(now.Add(-MinJobAge)) }

// JobID reads a job id; forms of array elements and heterogeneous components ("7_1", "7+0") are no ids of jobs: see JobIDs.
func JobID(word string) (id uint32, known bool, err error) {
	head, known := strings.TrimRight(word, " "), true
	if i := strings.IndexAny(head, "_+"); i > 0 {
		head, known = head[:i], false
	}
	n, err := strconv.ParseUint(head, 10, 32)
	if err != nil || n == 0 {
		return 0, false, fmt.Errorf("Invalid job id: %s", word)
	}
	return uint32(n), known, nil
}

// Step reads "JOB.STEP", where STEP is a number or "batch"; ok is false for a job alone.
func Step(word string) (job, step uint32, ok bool, err error) {
	head, tail, dotted := strings.Cut(word, ".")
	job, known, err := JobID(head)
	if err != nil {
		return 0, 0, false, err
	}
	if !known {
		return 0, 0, false, fmt.Errorf("Invalid job id: %s", word)
	}
	if !dotted {
		return job, 0, false, nil
	}
	switch tail {
	case "batch":
		return job, 4294967291, true, nil
	case "extern", "interactive":
		return job, 4294967292, true, nil
	}
	n, err := strconv.ParseUint(tail, 10, 32)
	if err != nil {
		return 0, 0, false, fmt.Errorf("Invalid job step id: %s", word)
	}
	return job, uint32(n), true, nil
}

// Error is a failed listing in the words of Slurm's library ("slurm_load_jobs error: …"), with Muster's sentence.
func Error(call string, err error) string {
	if detail := errdetail.Of(err); detail != nil && contact[detail.GetReason()] {
		return call + " error: Unable to contact slurm controller (connect failure)\n" + detail.GetSentence()
	}
	return call + " error: " + errdetail.Sentence(err)
}

// contact are the reasons of failures to reach a controller that could answer.
var contact = map[string]bool{"NO_LEADER": true, "NO_QUORUM": true, "NO_ANSWER": true, "NO_CONTROLLERS": true, "NO_AGENT": true, "QUARANTINED": true}

// Nodes is what ListNodes returned, and which jobs are being ended.
type Nodes struct {
	// Nodes in natural order.
	Nodes []*apiv1.Node
	// Partitions in order of the configuration.
	Partitions []*apiv1.Partition
	// Now is the state time.
	Now time.Time
	// Completing are the jobs on these nodes that are being ended.
	Completing map[uint32]bool
	// Silent are the nodes, by number, that are up but do not answer.
	Silent map[uint32]bool
	// Loads are the latest samples by node number, if they were asked for.
	Loads map[uint32]*apiv1.NodeLoad
	// Reserved are the reservations in force, by the nodes that they have.
	Reserved map[uint32]*apiv1.Reservation
	// Read is how they were read, for further questions.
	Read *apiv1.ReadOptions
}

// stale asks for what the answering controller has, however old.
var stale = &apiv1.ReadOptions{Consistency: apiv1.ReadConsistency_READ_CONSISTENCY_STALE}

// EachPageOrStale is EachPage; without a quorum it goes on with what a controller has, and says on stderr how old that is.
func EachPageOrStale(ctx context.Context, cluster session.Cluster, request *apiv1.ListJobsRequest, stderr io.Writer, visit func(*Listing) error) error {
	return visitPages(request, visit, func() (*apiv1.ListJobsResponse, error) {
		answer, err := cluster.Jobs().ListJobs(ctx, request)
		if errdetail.Reason(err) != errdetail.ReasonNoQuorum {
			return answer, err
		}
		request.Read = stale
		old, again := cluster.Jobs().ListJobs(ctx, request)
		if again != nil || errdetail.IsSnapshotOnly(old.Info) {
			return nil, err
		}
		fmt.Fprintln(stderr, errdetail.AsOf(old.Info, err))
		return old, nil
	})
}

// ListNodesOrStale is ListNodes; without a quorum it returns what a controller has and says on stderr how old that is.
func ListNodesOrStale(ctx context.Context, cluster session.Cluster, withLoads bool, stderr io.Writer) (*Nodes, error) {
	list, _, err := listNodes(ctx, cluster, &apiv1.ListNodesRequest{WithLoads: withLoads})
	if errdetail.Reason(err) != errdetail.ReasonNoQuorum {
		return list, err
	}
	old, info, again := listNodes(ctx, cluster, &apiv1.ListNodesRequest{Read: stale})
	if again != nil || errdetail.IsSnapshotOnly(info) {
		return nil, err
	}
	fmt.Fprintln(stderr, errdetail.AsOf(info, err))
	return old, nil
}

// ListNodes reads nodes and partitions, and asks which of the jobs there are being ended. withLoads adds the nodes' samples.
func ListNodes(ctx context.Context, cluster session.Cluster, withLoads bool) (*Nodes, error) {
	list, _, err := listNodes(ctx, cluster, &apiv1.ListNodesRequest{WithLoads: withLoads})
	return list, err
}

func listNodes(ctx context.Context, cluster session.Cluster, request *apiv1.ListNodesRequest) (*Nodes, *apiv1.ReadInfo, error) {
	read := request.Read
	answer, err := cluster.Cluster().ListNodes(ctx, request)
	if err != nil {
		return nil, nil, err
	}
	out := &Nodes{Nodes: answer.GetNodes(), Partitions: answer.GetPartitions(), Now: StateTime(answer.GetInfo()), Completing: map[uint32]bool{},
		Silent: map[uint32]bool{}, Read: read, Loads: make(map[uint32]*apiv1.NodeLoad, len(answer.GetLoads()))}
	for _, load := range answer.GetLoads() {
		out.Loads[load.GetNode()] = load
	}
	for _, silent := range answer.GetSilent() {
		out.Silent[silent.GetNode()] = true
	}
	if read == nil && answer.GetInfo().GetRevision() != nil { // the rest need only be as fresh, which spares the leader's check
		read = &apiv1.ReadOptions{AtLeast: answer.GetInfo().GetRevision()}
	}
	if !answer.GetNoReservations() {
		out.Reserved = findReserved(ctx, cluster, out.Now, read)
	}
	jobs := map[uint32]bool{}
	for _, node := range out.Nodes {
		for _, owner := range node.GetOwners() {
			jobs[uint32(owner>>32)] = true
		}
	}
	if len(jobs) == 0 {
		return out, answer.GetInfo(), nil
	}
	filter := &apiv1.JobFilter{JobIds: slices.Collect(maps.Keys(jobs))}
	listing, err := Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: filter, Brief: true, Read: read})
	if err != nil {
		return nil, nil, err
	}
	for _, job := range listing.Jobs {
		if job.GetStatus().GetCompleting() {
			out.Completing[job.GetId()] = true
		}
	}
	return out, answer.GetInfo(), nil
}

// State is the state of one of the nodes, with what is known of its jobs and of its silence.
func (n *Nodes) State(node *apiv1.Node) record.NodeState {
	state := record.StateOfNode(node, n.AllCompleting(node))
	state.Silent = state.Silent || n.Silent[node.GetNumber()]
	if r := n.Reserved[node.GetNumber()]; r != nil {
		state.Maintenance, state.Reserved = r.GetMaintenance(), true
	}
	return state
}

// AllCompleting tells whether a node has jobs and all of them are being ended.
func (n *Nodes) AllCompleting(node *apiv1.Node) bool {
	isActive := func(owner uint64) bool { return !n.Completing[uint32(owner>>32)] }
	return len(node.GetOwners()) > 0 && !slices.ContainsFunc(node.GetOwners(), isActive)
}

// findReserved finds the reservations in force at a time, by node; of several the one for maintenance. Without an answer there are none to be seen.
func findReserved(ctx context.Context, cluster session.Cluster, now time.Time, read *apiv1.ReadOptions) map[uint32]*apiv1.Reservation {
	answer, err := cluster.Reservations().ListReservations(ctx, &apiv1.ListReservationsRequest{Read: read})
	if err != nil {
		return nil
	}
	return reserved.ByNode(answer.GetReservations(), now)
}
