// Package slurmtest is a cluster for tests of the Slurm-named commands: handlers over fixtures, called in process
// through Connect, with the jobs and nodes of the recorded Slurm listings.
//
// Invariants: filters and pages behave as the API's comments say; what a command sent is kept for the test to look at.
//
// It is called by tests only.
package slurmtest

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectinprocess"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc"
)

// Cluster is a fake cluster. Set its fields before the first call.
type Cluster struct {
	apiv1connect.UnimplementedJobServiceHandler
	apiv1connect.UnimplementedClusterServiceHandler
	apiv1connect.UnimplementedReservationServiceHandler
	apiv1connect.UnimplementedPlanServiceHandler
	apiv1connect.UnimplementedAccountServiceHandler

	// Records.
	JobList    []*apiv1.Job
	StepList   []*apiv1.Step
	NodeList   []*apiv1.Node
	NodeEvents *apiv1.NodeEvents
	Partitions []*apiv1.Partition
	Attempts   map[uint32][]*apiv1.Attempt
	Shares     map[uint32][]*apiv1.NodeShare
	Members    []*apiv1.Member
	// Reserved are the reservations.
	Reserved []*apiv1.Reservation
	// Licenses are those that the configuration counts.
	Licenses []*apiv1.License
	// Settings are the other settings.
	Settings *apiv1.Settings
	// Accounting has accounts, users, qualities of service, shares and priorities.
	Accounting Accounting
	Blobs      map[string][]byte
	// Now is the state time.
	Now time.Time
	// PageSize cuts pages smaller than asked; 0 does not.
	PageSize int
	// Refuse decides what becomes of a submission; nil accepts.
	Refuse func(*apiv1.JobSubmission) *apiv1.ErrorDetail
	// RefuseJob decides what becomes of a change of a job; nil accepts.
	RefuseJob func(id uint32) *apiv1.ErrorDetail
	// RefuseStep decides what becomes of a new step; nil accepts.
	RefuseStep func(*apiv1.CreateStepRequest) *apiv1.ErrorDetail
	// HoldStepQuery, if set, is called before GetStep answers, without the cluster's lock.
	HoldStepQuery func(context.Context, *apiv1.GetStepRequest)
	// Nodes answers for agents, by address.
	Nodes map[string]nodev1connect.NodeServiceHandler
	// OnSubmit is called with each new job, which it may change.
	OnSubmit func(*apiv1.Job)
	// Fail makes every call fail.
	Fail error
	// NoQuorum is what reads end with that are not stale; nil: they are answered. Stale ones are a minute old.
	NoQuorum error
	// StaleAge is the age of a stale answer; by default a minute.
	StaleAge time.Duration
	// Starts are the expected starts; Try is what becomes of a job that is tried, nil if nobody can say.
	Starts []*apiv1.ExpectedStart
	Try    *apiv1.TryJobResponse
	// Silent are nodes that are up but do not answer.
	Silent []*apiv1.SilentNode
	// Loads are listed on request.
	Loads []*apiv1.NodeLoad

	mu         sync.Mutex
	Submitted  []*apiv1.JobSubmission
	Cancelled  []*apiv1.CancelJobsRequest
	Updated    []*apiv1.UpdateJobRequest
	NodeCalls  []*apiv1.UpdateNodesRequest
	PowerCalls []*apiv1.PowerNodesRequest
	Created    []*apiv1.CreateStepRequest
	Listed     []*apiv1.ListJobsRequest
	Asked      []uint32 // ids of GetJob
	Changes    []*apiv1.ChangeReservationRequest
	changed    chan struct{}

	once   sync.Once
	client *connect.Client
}

func (c *Cluster) connect() *connect.Client {
	c.once.Do(func() {
		server := connect.NewServer()
		apiv1connect.RegisterJobServiceHandler(server, c)
		apiv1connect.RegisterClusterServiceHandler(server, c)
		apiv1connect.RegisterReservationServiceHandler(server, c)
		apiv1connect.RegisterPlanServiceHandler(server, c)
		apiv1connect.RegisterAccountServiceHandler(server, c)
		apiv1connect.RegisterPoolServiceHandler(server, poolService{c})
		c.client = connect.NewClient(connectinprocess.New(server))
	})
	return c.client
}

// Jobs implements session.Cluster.
func (c *Cluster) Jobs() apiv1connect.JobServiceClient {
	return apiv1connect.NewJobServiceClient(c.connect())
}

// Cluster implements session.Cluster.
func (c *Cluster) Cluster() apiv1connect.ClusterServiceClient {
	return apiv1connect.NewClusterServiceClient(c.connect())
}

// Node implements session.Cluster.
func (c *Cluster) Node(address string) nodev1connect.NodeServiceClient {
	server := connect.NewServer()
	if handler, ok := c.Nodes[address]; ok {
		nodev1connect.RegisterNodeServiceHandler(server, handler)
	}
	return nodev1connect.NewNodeServiceClient(connect.NewClient(connectinprocess.New(server)))
}

// ClusterName implements session.Cluster.
func (c *Cluster) ClusterName() string { return "base" }

// NodeName implements session.Cluster.
func (c *Cluster) NodeName() string { return "n1" }

// Controllers implements session.Cluster.
func (c *Cluster) Controllers() []string { return []string{"127.0.0.11:6817"} }

// Outcome is what a command did.
type Outcome struct {
	Code           int
	Stdout, Stderr string
}

// Session is a session over the cluster with buffers; words are the command line with the program in front.
func (c *Cluster) Session(t testing.TB, words ...string) (*session.Session, *Buffer, *Buffer) {
	t.Helper()
	stdout, stderr := &Buffer{}, &Buffer{}
	return &session.Session{
		Program: words[0], Args: words[1:], Stdin: strings.NewReader(""), Stdout: stdout, Stderr: stderr,
		Environ: []string{"PATH=/usr/bin:/bin", "HOME=/root"}, Dir: "/home/user/work", Host: "vm", Umask: 0o22,
		Now: func() time.Time { return c.Now }, RequestID: func() string { return "01890000-0000-7000-8000-000000000000" },
		Dial: func(context.Context) (session.Cluster, error) { return c, nil },
	}, stdout, stderr
}

// Buffer is a bytes.Buffer that several goroutines may write to.
type Buffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

// Write appends.
func (b *Buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

// String returns what was written.
func (b *Buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

// Run runs a command to its end.
func (c *Cluster) Run(t testing.TB, run func(context.Context, *session.Session) int, words ...string) Outcome {
	t.Helper()
	s, stdout, stderr := c.Session(t, words...)
	code := run(t.Context(), s)
	return Outcome{code, stdout.String(), stderr.String()}
}

func (c *Cluster) info() *apiv1.ReadInfo {
	return &apiv1.ReadInfo{Revision: &apiv1.Revision{Incarnation: 1, Index: 100}, StateTime: timestamppb.New(c.Now)}
}

// read is how fresh an answer is, or why there is none.
func (c *Cluster) read(options *apiv1.ReadOptions) (*apiv1.ReadInfo, error) {
	info := c.info()
	switch {
	case c.Fail != nil:
		return nil, c.Fail
	case options.GetConsistency() == apiv1.ReadConsistency_READ_CONSISTENCY_STALE:
		info.AgeMs = uint64(cmp.Or(c.StaleAge, time.Minute).Milliseconds())
	case c.NoQuorum != nil:
		return nil, c.NoQuorum
	}
	return info, nil
}

// ListNodes lists nodes and partitions.
func (c *Cluster) ListNodes(_ context.Context, r *apiv1.ListNodesRequest) (*apiv1.ListNodesResponse, error) {
	info, err := c.read(r.GetRead())
	if err != nil {
		return nil, err
	}
	if r.GetEventsStartTime() != nil {
		return &apiv1.ListNodesResponse{Events: c.NodeEvents, Info: info}, nil
	}
	answer := &apiv1.ListNodesResponse{Partitions: c.Partitions, Info: info}
	if info.GetAgeMs() == 0 {
		answer.Silent = c.Silent
	}
	if r.GetWithLoads() {
		answer.Loads = c.Loads
	}
	for _, node := range c.NodeList {
		if len(r.GetNames()) == 0 || slices.Contains(r.GetNames(), node.GetSpec().GetName()) {
			answer.Nodes = append(answer.Nodes, node)
		}
	}
	return answer, nil
}

// UpdateNodes keeps the request.
func (c *Cluster) UpdateNodes(_ context.Context, r *apiv1.UpdateNodesRequest) (*apiv1.UpdateNodesResponse, error) {
	c.NodeCalls = append(c.NodeCalls, proto.Clone(r).(*apiv1.UpdateNodesRequest))
	return &apiv1.UpdateNodesResponse{}, nil
}

// GetCluster describes the cluster.
func (c *Cluster) GetCluster(context.Context, *apiv1.GetClusterRequest) (*apiv1.GetClusterResponse, error) {
	settings := &apiv1.Settings{Licenses: c.Licenses}
	proto.Merge(settings, c.Settings)
	return &apiv1.GetClusterResponse{
		Configuration: &apiv1.Configuration{ClusterName: "base", Partitions: c.Partitions, Settings: settings},
		Members:       c.Members, Info: c.info(),
	}, nil
}

// GetBlob returns a blob.
func (c *Cluster) GetBlob(_ context.Context, r *apiv1.GetBlobRequest) (*apiv1.GetBlobResponse, error) {
	data, ok := c.Blobs[r.GetSha256()]
	if !ok {
		return nil, rpc.Refuse(connect.CodeNotFound, "BLOB_UNKNOWN", "blob", "There is no such blob.")
	}
	return &apiv1.GetBlobResponse{Data: data}, nil
}

// Reservations is the service of reservations.
func (c *Cluster) Reservations() apiv1connect.ReservationServiceClient {
	return apiv1connect.NewReservationServiceClient(c.connect())
}

// NodeAdmin implements session.Cluster. The fake cluster does not answer this service.
func (c *Cluster) NodeAdmin() apiv1connect.NodeAdminServiceClient {
	return apiv1connect.NewNodeAdminServiceClient(c.connect())
}

// Plan implements session.Cluster.
func (c *Cluster) Plan() apiv1connect.PlanServiceClient {
	return apiv1connect.NewPlanServiceClient(c.connect())
}

// ListStarts lists Starts.
func (c *Cluster) ListStarts(context.Context, *apiv1.ListStartsRequest) (*apiv1.ListStartsResponse, error) {
	return &apiv1.ListStartsResponse{Starts: c.Starts}, c.Fail
}

// TryJob answers Try.
func (c *Cluster) TryJob(context.Context, *apiv1.TryJobRequest) (*apiv1.TryJobResponse, error) {
	if c.Try == nil {
		return &apiv1.TryJobResponse{}, c.Fail
	}
	return c.Try, c.Fail
}

// ListReservations lists Reserved.
func (c *Cluster) ListReservations(_ context.Context, r *apiv1.ListReservationsRequest) (*apiv1.ListReservationsResponse, error) {
	info, err := c.read(r.GetRead())
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	answer := &apiv1.ListReservationsResponse{Info: info}
	for _, each := range c.Reserved {
		if len(r.GetNames()) == 0 || slices.Contains(r.GetNames(), each.GetName()) {
			answer.Reservations = append(answer.Reservations, each)
		}
	}
	if len(answer.Reservations) < len(r.GetNames()) {
		return nil, rpc.Refuse(connect.CodeNotFound, "RESERVATION_UNKNOWN", "reservation", "there is no such reservation")
	}
	return answer, nil
}

// ChangeReservation notes the change.
func (c *Cluster) ChangeReservation(_ context.Context, r *apiv1.ChangeReservationRequest) (*apiv1.ChangeReservationResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Changes = append(c.Changes, r)
	return &apiv1.ChangeReservationResponse{}, c.Fail
}
