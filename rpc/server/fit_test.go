package server

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

func (r *fitRig) drain(name string) {
	r.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{
		Request: &apiv1.UpdateNodesRequest{Names: []string{name}, Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}, Reason: "repair"}}}})
}

// expect submits a job. want is "" if the job must be accepted, and else part of "REASON: sentence".
func (r *fitRig) expect(spec *apiv1.JobSpec, want string) {
	r.t.Helper()
	r.checkRefusal(spec.Resources.String(), r.submit(spec)[0].Refusal, want)
}

func (r *fitRig) checkRefusal(what string, refusal *apiv1.ErrorDetail, want string) {
	r.t.Helper()
	got := ""
	if refusal != nil {
		got = refusal.Reason + ": " + refusal.Sentence
	}
	if (got == "") != (want == "") || !strings.Contains(got, want) {
		r.t.Errorf("%s:\n got %q\nwant %q", what, got, want)
	}
}

type resources = apiv1.ResourceRequest

// tooMuchMemory is sbatch -N1 -n8 --gpus-per-task=1 --mem-per-gpu=100G.
func tooMuchMemory() *resources {
	return &resources{NodesMin: 1, NodesMax: 1, Ntasks: 8, GpusPerTask: 1, MemoryPerGpuMb: 100 << 10}
}

func TestRefusalsNameCauseAndRemedy(t *testing.T) {
	r := newFitRig(t, fsm.MaxLevel, mainPartition(), &apiv1.Partition{Name: "first", Nodes: "n1"})
	r.registerGPUNodes(4)
	for want, request := range map[string]*resources{
		"RESOURCES_IMPOSSIBLE: the job needs 800G of memory on one node, but the largest node in partition main has 512G of memory; " +
			"lower --mem-per-gpu to 64G or lower --ntasks to 5": tooMuchMemory(),
		"RESOURCES_IMPOSSIBLE: 8 tasks need 8 CPUs, but 1 GPU with --cpus-per-gpu=4 gives 4; raise --cpus-per-gpu to 8 or lower --ntasks to 4": {
			NodesMin: 1, NodesMax: 1, Ntasks: 8, GpusPerNode: 1, CpusPerGpu: 4},
		"the job needs 9 GPUs on one node, but the largest node in partition main has 8 GPUs; lower --gpus-per-node to 8 (--gres=gpu:8)": {GpusPerNode: 9},
		"the job needs 257 CPUs, but partition main has 256 CPUs; lower --ntasks to 256":                                                 {Ntasks: 257},
		"the 2 largest nodes in partition main have 16 GPUs; lower --gpus to 16 or raise --nodes to 3":                                   {NodesMin: 2, GpusTotal: 17},
		"has 0 a100 GPUs; request another GPU type":                                                                                      {GpusPerNode: 1, GpuType: "a100"},
		"lower --gres to gpu:8": {Gres: []*apiv1.GresRequest{{Name: "gpu", Count: 9}}},
		"check --gres":          {Gres: []*apiv1.GresRequest{{Name: "tape", Count: 1}}},
		"NODES_TOO_MANY: the job needs 5 nodes, but partition main has 4": {NodesMin: 5},
		"--segment=2 does not divide 3 nodes; use --nodes=2":              {NodesMin: 3, Segment: 2},
		"remove --contiguous or shorten --exclude":                        {NodesMin: 3, Contiguous: true, Exclude: []string{"n2"}},
		"--exclude names every node of partition main":                    {Exclude: []string{"n1", "n2", "n3", "n4"}},
		"component 1: the job needs 65 CPUs":                              {Components: []*resources{{}, {CpusPerTask: 65}}},
		"each component fits partition main alone":                        {Components: []*resources{{GpusTotal: 17}, {GpusTotal: 9}}},
		"more than any node can have":                                     {CpusPerTask: 64, MemoryPerCpuMb: 1 << 62},
		"takes 3 nodes, but --ntasks=1 leaves some without a task":        {Ntasks: 1, GpusPerNode: 1, GpusTotal: 3},
		"lower --mem-per-cpu to 8G":                                       {CpusPerTask: 64, MemoryPerCpuMb: 1 << 40},
	} {
		r.expect(runJob(request), want)
	}
	r.expect(runJob(&resources{NodeList: []string{"n2"}}, "first"), "NODE_NOT_IN_PARTITION: node n2 is not in partition first")
	spared := runJob(&resources{NodesMin: 4})
	spared.Requeue, spared.AutomaticRecovery, spared.Recovery = true, true, &apiv1.RecoveryPolicy{Spares: 1}
	r.expect(spared, "NODES_TOO_MANY: the job needs 5 nodes, 1 of them spare")
}

func TestEveryWayToSubmitOrChangeAJobAsksThePlanner(t *testing.T) {
	const want = "the job needs 800G of memory"
	for _, featureLevel := range []uint32{level.Min, fsm.MaxLevel} {
		t.Run(fmt.Sprint("level=", featureLevel), func(t *testing.T) {
			r := newFitRig(t, featureLevel, &apiv1.Partition{Name: "main", Nodes: "n1", IsDefault: true}, &apiv1.Partition{Name: "fat", Nodes: "fat1"})
			r.registerGPUNodes(1)
			fat := gpuNode("fat1")
			fat.MemoryMb *= 2
			r.register(fat)

			array := &apiv1.JobSubmission{Script: []byte("#!/bin/sh\n"), Spec: runJob(tooMuchMemory())}
			array.Spec.Kind, array.Spec.Array = apiv1.JobKind_JOB_KIND_BATCH, "1-3"
			for _, validateOnly := range []bool{false, true} {
				response, err := r.server.changes.SubmitJobs(r.ctx, &apiv1.SubmitJobsRequest{
					RequestId: client.NewRequestID(), ValidateOnly: validateOnly, Jobs: []*apiv1.JobSubmission{array}})
				if err != nil {
					t.Fatal(err)
				}
				r.checkRefusal("array", response.Results[0].Refusal, want)
			}
			tried, err := planService{r.server}.TryJob(r.ctx, &apiv1.TryJobRequest{Spec: runJob(tooMuchMemory())})
			if err != nil {
				t.Fatal(err)
			}
			r.checkRefusal("--test-only", tried.Refusal, want)

			results := r.submit(runJob(&resources{}), runJob(tooMuchMemory()), runJob(tooMuchMemory(), "main", "fat"))
			for i, want := range []string{"", want, ""} {
				r.checkRefusal(fmt.Sprint("job ", i, " of a batch"), results[i].Refusal, want)
			}
			for job, update := range map[uint32]*apiv1.UpdateJobRequest{
				results[0].JobId: {Change: &apiv1.UpdateJobRequest_Resources{Resources: tooMuchMemory()}},
				results[2].JobId: {Change: &apiv1.UpdateJobRequest_Partition{Partition: "main"}},
			} {
				update.RequestId, update.JobIds = client.NewRequestID(), []uint32{job}
				response, err := r.server.changes.UpdateJob(r.ctx, update)
				if err != nil || len(response.Refusals) != 1 {
					t.Fatalf("%v: %v, %v", update, response, err)
				}
				r.checkRefusal(update.String(), response.Refusals[0], want)
			}
		})
	}
}

// holdingReplica keeps the updates that are proposed instead of applying them.
type holdingReplica struct {
	*fakeReplica
	updates []*logv1.UpdateJobs
}

func (r *holdingReplica) Propose(_ context.Context, command *logv1.Command) (*logv1.Result, error) {
	r.updates = append(r.updates, command.GetUpdateJobs())
	return &logv1.Result{}, nil
}

func (r *fitRig) holdingServer() (*holdingReplica, *Server) {
	held := &holdingReplica{fakeReplica: r.leader}
	return held, New(Config{Replica: held, Self: held.self(), Peers: NewPeers(client.OpenDirect(client.Direct{}), held, nil), Control: r.server.control})
}

func TestUpdatesThatFitOnlyApartAreNotCombined(t *testing.T) {
	r := newFitRig(t, fsm.MaxLevel, mainPartition(), &apiv1.Partition{Name: "first", Nodes: "n1"})
	r.registerGPUNodes(2)
	job := []uint32{r.submit(runJob(&resources{}))[0].JobId}
	held, server := r.holdingServer()
	for _, update := range []*apiv1.UpdateJobRequest{
		{JobIds: job, Change: &apiv1.UpdateJobRequest_Partition{Partition: "first"}},
		{JobIds: job, Change: &apiv1.UpdateJobRequest_Resources{Resources: &resources{NodesMin: 2}}},
	} {
		update.RequestId = client.NewRequestID()
		if _, err := server.changes.UpdateJob(r.ctx, update); err != nil {
			t.Fatal(err)
		}
	}
	reviewed := held.updates
	r.apply(fitUser, &logv1.Command{Op: &logv1.Command_UpdateJobs{UpdateJobs: reviewed[0]}})
	refusals := r.apply(fitUser, &logv1.Command{Op: &logv1.Command_UpdateJobs{UpdateJobs: reviewed[1]}}).Refusals
	if len(refusals) != 1 || refusals[0].Reason != "JOB_CHANGED" {
		t.Errorf("the second update: %v", refusals)
	}
}

func TestReportsLeaveARunningJobItsNodesAndSpares(t *testing.T) {
	report := func(node string) *apiv1.UpdateJobRequest {
		return &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Replace{Replace: &apiv1.NodeReport{Nodes: []string{node}, Reason: "slow"}}}
	}
	for name, second := range map[string]*apiv1.UpdateJobRequest{
		"another report":   report("n2"),
		"a higher minimum": {Change: &apiv1.UpdateJobRequest_Resize{Resize: &apiv1.JobResize{Nodes: 3, NodesMin: 3}}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFitRig(t, fsm.MaxLevel, &apiv1.Partition{Name: "gpu", Nodes: "ALL", IsDefault: true})
			r.registerGPUNodes(4)
			spec := runJob(&resources{NodesMin: 2, NodesMax: 3, MemoryPerNodeMb: 16})
			spec.Requeue, spec.AutomaticRecovery = true, true
			spec.Recovery = &apiv1.RecoveryPolicy{Spares: 1, Elastic: &apiv1.Elasticity{}}
			submitted := r.submit(spec)[0]
			r.checkRefusal("the job", submitted.Refusal, "")
			r.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_StartAttempt{StartAttempt: &logv1.StartAttempt{
				JobId: submitted.JobId, Fence: r.place(submitted.JobId, 1, 2),
				Prepared: []*apiv1.PreparedNode{{Node: 1, Address: "n1", Port: 1000}, {Node: 2, Address: "n2"}}}}})
			send := func(server *Server, update *apiv1.UpdateJobRequest) []*apiv1.ErrorDetail {
				update.RequestId, update.JobIds = client.NewRequestID(), []uint32{submitted.JobId}
				response, err := server.changes.UpdateJob(r.ctx, update)
				if err != nil {
					t.Fatal(err)
				}
				return response.Refusals
			}

			held, holding := r.holdingServer()
			if refusals := send(holding, second); len(refusals) > 0 {
				t.Fatalf("alone: %v", refusals)
			}
			if refusals := send(r.server, report("n1")); len(refusals) > 0 {
				t.Fatalf("the first report: %v", refusals)
			}
			refusals := r.apply(fitUser, &logv1.Command{Op: &logv1.Command_UpdateJobs{UpdateJobs: held.updates[0]}}).Refusals
			if len(refusals) != 1 || refusals[0].Reason != "JOB_CHANGED" {
				t.Fatalf("checked before the first report: %v", refusals)
			}
			if refusals = send(r.server, second); len(refusals) != 1 || !strings.Contains(refusals[0].Sentence, "1 of them spare") {
				t.Errorf("checked after the first report: %v", refusals)
			}
		})
	}
}

func TestConditionsThatPassNeitherRefuseNorExcuseAJob(t *testing.T) {
	r := newFitRig(t, fsm.MaxLevel, mainPartition(),
		&apiv1.Partition{Name: "down", Nodes: "ALL", Down: true}, &apiv1.Partition{Name: "narrow", Nodes: "ALL", MaxNodes: 1})
	r.expect(runJob(&resources{NodesMin: 100}), "") // No node has registered.
	r.registerGPUNodes(2)
	r.drain("n1")
	for _, partition := range []string{"main", "down", "narrow"} {
		r.expect(runJob(&resources{NodesMin: 2, Switches: 1}, partition), "")
		r.expect(runJob(&resources{NodesMin: 2, GpusPerNode: 9}, partition), "lower --gpus-per-node to 8")
	}
	r.expect(runJob(&resources{Ntasks: 65}, "narrow"), "does not fit on 1 node, the MaxNodes limit of partition narrow")
}

func TestUnregisteredNodesMayBeOfAnySize(t *testing.T) {
	r := newFitRig(t, fsm.MaxLevel, mainPartition(), &apiv1.Partition{Name: "new", Nodes: "n[1-2]"})
	r.registerGPUNodes(1)
	r.expect(runJob(tooMuchMemory(), "new"), "")
	r.expect(runJob(tooMuchMemory(), "main", "new"), "")
	r.expect(runJob(&resources{NodesMin: 2, Ntasks: 3, GpusTotal: 2, NodeList: []string{"n2"}}, "new"), "")
	r.expect(runJob(&resources{NodesMin: 3}, "new"), "the job needs 3 nodes, but partition new has 2")
	r.expect(runJob(&resources{NodesMin: 1, Ntasks: 8, GpusPerNode: 1, CpusPerGpu: 4}, "new"), "8 tasks need 8 CPUs")
	r.register(gpuNode("n2"))
	r.expect(runJob(tooMuchMemory(), "new"), "the job needs 800G of memory")
}

func TestAJobMustFitAndBeAllowedInTheSamePartition(t *testing.T) {
	r := newFitRig(t, fsm.MaxLevel, &apiv1.Partition{Name: "long", Nodes: "n1", IsDefault: true},
		&apiv1.Partition{Name: "short", Nodes: "ALL", MaxTimeS: 3600}, &apiv1.Partition{Name: "closed", Nodes: "ALL", AllowAccounts: []string{"other"}})
	r.registerGPUNodes(2)
	r.expect(runJob(&resources{NodesMin: 2}, "closed", "long"), "partition long has 1")
	spec := runJob(&resources{NodesMin: 2}, "long", "short")
	r.expect(spec, "TIME_LIMIT_INVALID: the job fits partition short")
	spec.TimeLimitS = 3600
	r.expect(spec, "")
}

func TestVerdictsFollowReservationsAndTopology(t *testing.T) {
	r := newFitRig(t, fsm.MaxLevel, mainPartition())
	r.registerGPUNodes(4)
	change := func(request *apiv1.ChangeReservationRequest) {
		r.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_ChangeReservation{ChangeReservation: &logv1.ChangeReservation{Request: request}}})
	}
	course := &apiv1.Reservation{Name: "course", NodeList: "n1", Users: []string{fitUser.Name},
		StartTime: timestamppb.New(time.Now().Add(time.Hour)), EndTime: timestamppb.New(time.Now().Add(3 * time.Hour))}
	change(&apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Create{Create: course}})
	reserved := runJob(&resources{GpusTotal: 9})
	reserved.Reservation, reserved.TimeLimitS = "course", 3600
	r.expect(reserved, "reservation course in partition main has 8 GPUs")
	course.NodeList = "n[1-2]"
	change(&apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Update{Update: course}})
	r.expect(reserved, "")
	reserved.TimeLimitS = 3 * 3600
	r.expect(reserved, "shorter --time")

	for _, step := range []struct{ block, want string }{{"n[1-2]", "remove --segment"}, {"n[1-3]", ""}, {"n[1-2]", "remove --segment"}} {
		r.configure(&apiv1.Configuration{Partitions: []*apiv1.Partition{mainPartition()},
			Settings: &apiv1.Settings{Switches: []*apiv1.Switch{{Name: "rack", Nodes: step.block, Block: true}}}})
		r.expect(runJob(&resources{NodesMin: 3, Segment: 3}), step.want)
	}
}

func TestAJobWithoutATimeLimitMovesIntoAReservation(t *testing.T) {
	r := newFitRig(t, level.Min, mainPartition())
	r.registerGPUNodes(1)
	start := time.Now().Add(time.Hour)
	course := &apiv1.Reservation{Name: "course", NodeList: "n1", Users: []string{fitUser.Name},
		StartTime: timestamppb.New(start), EndTime: timestamppb.New(start.Add(2 * time.Hour))}
	r.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_ChangeReservation{ChangeReservation: &logv1.ChangeReservation{
		Request: &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Create{Create: course}}}}})
	id := r.submit(runJob(&resources{}))[0].JobId
	response, err := r.server.changes.UpdateJob(r.ctx, &apiv1.UpdateJobRequest{
		RequestId: client.NewRequestID(), JobIds: []uint32{id}, Change: &apiv1.UpdateJobRequest_Reservation{Reservation: "course"}})
	if err != nil {
		t.Fatal(err)
	}
	if spec := r.leader.View().Job(id).Spec; spec.Reservation != "course" || spec.TimeMinS != 720 {
		t.Errorf("%v, with the refusals %v", spec, response.Refusals)
	}
}

func TestANewNodeCanInterruptAContiguousRange(t *testing.T) {
	r := newFitRig(t, fsm.MaxLevel, mainPartition())
	r.register(gpuNode("n1"))
	r.register(gpuNode("n3"))
	spec := runJob(&resources{NodesMin: 2, GpusPerNode: 1, Contiguous: true})
	r.expect(spec, "")
	between := gpuNode("n2")
	between.Gpus = nil
	r.register(between)
	r.expect(spec, "remove --contiguous")
}
