package workload

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	lowPartition  = "chaos-low"
	highPartition = "chaos-high"
	// pollInterval is the pause between two looks at a job, and between two tries.
	pollInterval = time.Second
	// startTimeout bounds the wait for the first checkpoint, and collectTimeout the reading of the final state.
	startTimeout   = 2 * time.Minute
	collectTimeout = time.Minute
)

//go:embed rank.sh
var rankScript []byte

// Config says where the workload runs.
type Config struct {
	Seed uint64
	// Dir is a directory that all nodes see at this path, and that no fault touches.
	Dir string
	// Bin is the directory of the programs, with slurm/srun, as the nodes see it.
	Bin string
	// Nodes are at least three compute nodes with at least four CPUs each.
	Nodes []string
	// Socket belongs to an agent that no fault touches. The calling process must be root, and an admin there.
	Socket string
	// UserID is the uid and gid of an ordinary user, who owns the pipelines and a trainer. Root owns the other jobs.
	UserID int
	// Dial connects to controllers; nil means directly.
	Dial client.DialFunc
}

// Workload is a running workload.
type Workload struct {
	config Config
	// dir is the jobs' working directory.
	dir string
	// api calls as root, and userAPI as the ordinary user.
	api, userAPI *connection
	// pacedTrainer is the job on which a mistake of retention shows first.
	pacedTrainer uint32
	// fastTrainer is the job that is restarted and rolled back.
	fastTrainer uint32

	// Actors begin nothing new once windDown has ended active. They abandon what they began when abort is called.
	actors   sync.WaitGroup
	active   context.Context
	windDown context.CancelFunc
	abort    context.CancelFunc

	mu          sync.Mutex
	record      history.Record
	constraints map[string]history.Constraints // by job name
	targets     [targetCount]target
}

// Start adds two partitions to the cluster, starts the workload, and returns when a trainer has saved a checkpoint. Unless Start fails,
// call Finish, or end ctx.
func Start(ctx context.Context, config Config) (*Workload, error) {
	w := &Workload{
		config: config, dir: filepath.Join(config.Dir, "workload"),
		api: &connection{config: config}, userAPI: &connection{config: config, uid: config.UserID},
		record: history.Record{Seed: config.Seed, Nodes: config.Nodes}, constraints: map[string]history.Constraints{},
	}
	if err := w.prepare(ctx); err != nil {
		w.api.close()
		w.userAPI.close()
		return nil, fmt.Errorf("start the workload: %w", err)
	}
	ctx, w.abort = context.WithCancel(ctx)
	w.active, w.windDown = context.WithCancel(ctx)
	actors := []func(context.Context, *rand.Rand){w.runPipelines, w.runUrgentJobs, w.runReservations, w.sampleDigests, w.sampleCharges}
	for number := range clientCount {
		actors = append(actors, func(ctx context.Context, random *rand.Rand) { w.runClient(ctx, random, number+1) })
	}
	for i, actor := range append(actors, w.runReplicas, w.runElastic, w.runRestarts, w.enableRepairs, w.runPicker) {
		w.actors.Go(func() { actor(ctx, rand.New(rand.NewPCG(config.Seed, uint64(i)))) })
	}
	return w, nil
}

func (w *Workload) prepare(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := errors.Join(makeSharedDir(w.dir), makeSharedDir(filepath.Join(w.dir, "logs"))); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(w.dir, "rank.sh"), rankScript, 0o644); err != nil {
		return err
	}
	if err := w.api.insist(ctx, w.addPartitions); err != nil {
		return fmt.Errorf("add partitions: %w", err)
	}
	if err := w.submitTrainers(ctx); err != nil {
		return err
	}
	// The first urgent job may leave the paced trainer alone, so another one must have something to resume from.
	isSave := func(e history.Event) bool { return e.Kind == history.Saved && e.JobID != w.pacedTrainer }
	for {
		events, err := w.readLogs()
		if err != nil || slices.ContainsFunc(events, isSave) {
			return err
		}
		if !wake.Sleep(ctx, pollInterval) {
			return fmt.Errorf("no trainer saved a checkpoint; see the jobs' output in %s: %w", w.dir, ctx.Err())
		}
	}
}

func (w *Workload) addPartitions(ctx context.Context, api *client.Client) error {
	cluster, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	configuration := cluster.Configuration
	if slices.ContainsFunc(configuration.Partitions, func(p *apiv1.Partition) bool { return p.Name == lowPartition }) {
		return nil // An earlier try took effect.
	}
	nodes := strings.Join(w.config.Nodes, ",")
	configuration.Partitions = append(configuration.Partitions,
		&apiv1.Partition{Name: lowPartition, Nodes: nodes, PriorityTier: 1, PreemptMode: apiv1.PreemptMode_PREEMPT_MODE_REQUEUE, PreemptGraceS: 2},
		&apiv1.Partition{Name: highPartition, Nodes: nodes, PriorityTier: 2})
	_, err = api.Cluster().Configure(ctx, &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: configuration})
	return err
}

// Finish is called when all faults are repaired. It submits a last pipeline, tells the trainers to finish, and waits until every job has
// ended or ctx does. The caller adds the controllers and the journal of faults to the record.
func (w *Workload) Finish(ctx context.Context) history.Record {
	defer w.api.close()
	defer w.userAPI.close()
	defer w.abort()
	defer context.AfterFunc(ctx, w.abort)()
	healed := time.Now()
	w.windDown()
	w.actors.Go(func() { w.runPipeline(ctx, "last") })
	w.awaitEvents(ctx, w.showsRetention)
	w.awaitEvents(ctx, showsTornSaveAside)
	if err := os.WriteFile(filepath.Join(w.dir, "stop"), nil, 0o644); err != nil {
		w.noteProblem("tell the trainers to finish: %v", err)
	}
	w.awaitAllJobs(ctx)
	w.actors.Wait()

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), collectTimeout)
	defer cancel()
	w.compareDigests(ctx)
	if err := w.collectJobs(ctx); err != nil {
		w.noteProblem("read the final state of the jobs: %v", err)
	}
	events, err := w.readLogs()
	if err != nil {
		w.noteProblem("read the jobs' logs: %v", err)
	}
	w.record.Events, w.record.Healed = events, healed
	return w.record
}

func (w *Workload) noteProblem(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.record.Problems = append(w.record.Problems, fmt.Sprintf(format, args...))
}

// noteRequest records a request that has just returned.
func (w *Workload) noteRequest(request history.Request) {
	request.Return = time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.record.Requests = append(w.record.Requests, request)
}

// between returns a random duration from least up to most.
func between(random *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(random.Int64N(int64(most-least)))
}
