package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	namePrefix      = "chaos-"
	keptCheckpoints = 2
	stageCount      = 3
	// shortSteps is the length of every job but the trainers, in steps of half a second.
	shortSteps = "3"
	// defaultGraceS is the cluster's preempt_grace_s. A signal with that lead ends a job as soon as it has notice.
	defaultGraceS = 120
)

// newJob returns a job that runs rank.sh with the arguments on one CPU of each node, as `sbatch --requeue` would submit it.
func (w *Workload) newJob(role history.Role, suffix string, nodes uint32, args ...string) *apiv1.JobSubmission {
	path := filepath.Join(w.config.Bin, "slurm") + ":" + w.config.Bin + ":/usr/bin:/bin"
	return &apiv1.JobSubmission{
		Script:      []byte("#!/bin/sh\nexec srun bash rank.sh \"$@\"\n"),
		Environment: []byte("LC_ALL=C\x00PATH=" + path + "\x00"),
		Spec: &apiv1.JobSpec{
			Name: namePrefix + string(role) + "-" + suffix, Kind: apiv1.JobKind_JOB_KIND_BATCH,
			Args: args, WorkDir: w.dir, Partitions: []string{lowPartition},
			Resources: &apiv1.ResourceRequest{NodesMin: nodes, NtasksPerNode: 1},
			Requeue:   true, AutomaticRecovery: true, KillGraceS: 2,
			Recovery: &apiv1.RecoveryPolicy{
				StalledTries: 1000, // Faults come faster than checkpoints.
				// Package check reports a failed script. The restart keeps the rest of the run busy.
				Rules: []*apiv1.RecoveryRule{{Failure: apiv1.FailureClass_FAILURE_CLASS_USER_CODE, Action: apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE}},
			},
		},
	}
}

// trySubmit sends a submission once, and fills in the outcome and the job id of the request.
func trySubmit(ctx context.Context, api *client.Client, message *apiv1.SubmitJobsRequest, request *history.Request) error {
	response, err := api.Jobs().SubmitJobs(ctx, message)
	if err != nil {
		return err
	}
	request.JobID, request.Outcome = response.Results[0].JobId, history.Done
	if refusal := response.Results[0].Refusal; refusal != nil {
		request.Outcome = history.Outcome(refusal.Reason + ": " + refusal.Sentence)
	}
	return nil
}

// submit tries until the cluster answers, and then repeats the submission as a restarted script would. A job with an idempotency key
// gets a new request id for each try, so that only the key protects it.
func (w *Workload) submit(ctx context.Context, owner *connection, job *apiv1.JobSubmission, constraints history.Constraints) (uint32, error) {
	w.mu.Lock()
	w.constraints[job.Spec.Name] = constraints
	w.mu.Unlock()
	requestID := client.NewRequestID()
	var id uint32
	for _, isRepeat := range []bool{false, true} {
		request := history.Request{Verb: history.Submit, Name: job.Spec.Name, IsRepeat: isRepeat, Call: time.Now(), Outcome: history.Unknown}
		err := owner.insist(ctx, func(ctx context.Context, api *client.Client) error {
			if job.IdempotencyKey != "" {
				requestID = client.NewRequestID()
			}
			return trySubmit(ctx, api, &apiv1.SubmitJobsRequest{RequestId: requestID, Jobs: []*apiv1.JobSubmission{job}}, &request)
		})
		w.noteRequest(request)
		if err != nil {
			return 0, fmt.Errorf("submit %s: %w", job.Spec.Name, err)
		}
		if request.Outcome != history.Done {
			return 0, fmt.Errorf("submit %s: %s", job.Spec.Name, request.Outcome)
		}
		id = request.JobID
	}
	return id, nil
}

// submitTrainers starts three trainers. The first is often killed while it saves, and also saves locally. The second often has no recent
// checkpoint. The third saves only when retention has caught up, so no newer checkpoint hides a deletion too many.
func (w *Workload) submitTrainers(ctx context.Context) (err error) {
	if w.fastTrainer, err = w.submitTrainer(ctx, w.userAPI, w.newJob(history.Trainer, "fast", 2, "train", "every", "4")); err != nil {
		return err
	}
	if _, err := w.submitTrainer(ctx, w.api, w.newJob(history.Trainer, "slow", 2, "train", "every", "50")); err != nil {
		return err
	}
	w.pacedTrainer, err = w.submitTrainer(ctx, w.api, w.newJob(history.Trainer, "paced", 1, "train", "paced", strconv.Itoa(keptCheckpoints)))
	return err
}

func (w *Workload) submitTrainer(ctx context.Context, owner *connection, job *apiv1.JobSubmission) (uint32, error) {
	dir := filepath.Join(w.dir, "checkpoints", job.Spec.Name)
	if err := makeSharedDir(dir); err != nil {
		return 0, err
	}
	job.Spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{dir}, ScanIntervalS: 5, Keep: keptCheckpoints}
	if owner == w.userAPI {
		job.Spec.Checkpoint.LocalDirMb = 1
	}
	return w.submit(ctx, owner, job, history.Constraints{Keep: keptCheckpoints, ElasticUpTo: int(job.Spec.Resources.NodesMax)})
}

// useAutoResume leaves the restart after a crash to --auto-resume instead of a rule.
func useAutoResume(job *apiv1.JobSubmission) {
	job.Spec.Recovery.AutoResume, job.Spec.Recovery.Rules = new(true), nil
}

// runElastic submits a trainer with --auto-resume that crashes now and then, shrinks for failures and urgent jobs, and soon grows again.
func (w *Workload) runElastic(ctx context.Context, _ *rand.Rand) {
	job := w.newJob(history.Trainer, "elastic", 1, "train", "every", "8", "crash_after", "45")
	useAutoResume(job)
	job.Spec.Resources.NodesMax, job.Spec.Recovery.Elastic = uint32(len(w.config.Nodes)), &apiv1.Elasticity{GrowIntervalS: 15}
	job.Spec.WarnSignal = &apiv1.WarnSignal{Signal: uint32(syscall.SIGTERM), LeadS: defaultGraceS}
	if _, err := w.submitTrainer(ctx, w.userAPI, job); err != nil {
		w.noteProblem("%v", err)
	}
}

// runReplicas submits a job with two replica groups. The third node is its replacement.
func (w *Workload) runReplicas(ctx context.Context, _ *rand.Rand) {
	job := w.newJob("replicas", "1", 2, "replica")
	job.Spec.Recovery.GroupSize = 1
	if _, err := w.submit(ctx, w.userAPI, job, history.Constraints{}); err != nil {
		w.noteProblem("%v", err)
	}
}

func (w *Workload) runPipelines(ctx context.Context, random *rand.Rand) {
	for number := 1; wake.Sleep(w.active, between(random, time.Second, 10*time.Second)); number++ {
		w.runPipeline(ctx, strconv.Itoa(number))
	}
}

// runPipeline submits a chain of stages, and waits for the last. The first fails once, for which no node may be charged.
func (w *Workload) runPipeline(ctx context.Context, name string) {
	var previous uint32
	for stage := range stageCount {
		job := w.newJob(history.Stage, fmt.Sprintf("%s.%d", name, stage+1), 1, "work", shortSteps)
		if stage == 0 {
			job.Spec.Args[0] = "fail_once"
		}
		useAutoResume(job)
		job.IdempotencyKey = job.Spec.Name
		if previous != 0 {
			job.Spec.Dependencies = []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: previous}}
			job.Spec.KillOnInvalidDependency = true
		}
		id, err := w.submit(ctx, w.userAPI, job, history.Constraints{After: previous})
		if err != nil {
			w.noteProblem("%v", err)
			return
		}
		previous = id
	}
	w.awaitJob(ctx, previous)
}

// runUrgentJobs asks for all nodes but one, which preempts at least one trainer. The first job comes early, so that a short run has a
// restart. The others leave the slower trainer time to save.
func (w *Workload) runUrgentJobs(ctx context.Context, random *rand.Rand) {
	wait := between(random, 2*time.Second, 6*time.Second)
	for number := 1; wake.Sleep(w.active, wait); number++ {
		job := w.newJob(history.Urgent, strconv.Itoa(number), uint32(len(w.config.Nodes)-1), "work", shortSteps)
		job.Spec.Partitions, job.Spec.Resources.Exclusive = []string{highPartition}, true
		w.runJob(ctx, job, history.Constraints{})
		wait = between(random, time.Minute, 2*time.Minute)
	}
}

func (w *Workload) runJob(ctx context.Context, job *apiv1.JobSubmission, constraints history.Constraints) {
	id, err := w.submit(ctx, w.api, job, constraints)
	if err != nil {
		w.noteProblem("%v", err)
		return
	}
	w.awaitJob(ctx, id)
}

// runReservations reserves a node, runs a job in the reservation, and removes it again.
func (w *Workload) runReservations(ctx context.Context, random *rand.Rand) {
	for number := 1; wake.Sleep(w.active, between(random, 15*time.Second, 45*time.Second)); number++ {
		reservation := &apiv1.Reservation{
			Name: namePrefix + strconv.Itoa(number), NodeList: w.config.Nodes[random.IntN(len(w.config.Nodes))], Users: []string{"root"},
			StartTime: timestamppb.Now(), EndTime: timestamppb.New(time.Now().Add(24 * time.Hour)), IgnoreJobs: true, Lend: true,
		}
		if !w.changeReservation(ctx, &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Create{Create: reservation}}) {
			return
		}
		job := w.newJob(history.Reserved, strconv.Itoa(number), 1, "work", shortSteps)
		job.Spec.Reservation, job.Spec.TimeLimitS = reservation.Name, 3600
		w.runJob(ctx, job, history.Constraints{ReservedNode: reservation.NodeList})
		w.changeReservation(ctx, &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Remove{Remove: reservation.Name}})
	}
}

// changeReservation reports whether the change was made.
func (w *Workload) changeReservation(ctx context.Context, request *apiv1.ChangeReservationRequest) bool {
	request.RequestId = client.NewRequestID()
	err := w.api.insist(ctx, func(ctx context.Context, api *client.Client) error {
		_, err := api.Reservations().ChangeReservation(ctx, request)
		return err
	})
	if err != nil {
		w.noteProblem("change a reservation (%v): %v", request, err)
	}
	return err == nil
}
