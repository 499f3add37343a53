package fsm

import (
	"fmt"
	"maps"
	"math/rand"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/submit"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dropped"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// These tests hold one property: a result arrives whole and unchanged, or not at all. Each compares seeded runs with a plain record
// of what was produced.

func forSeeds(t *testing.T, seeds int64, run func(*testing.T, *rand.Rand)) {
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { run(t, rand.New(rand.NewSource(seed))) })
	}
}

// sweep is an array, with what its elements have published.
type sweep struct {
	*rig
	array     uint32
	published map[string]string
}

func startSweep(t *testing.T, at uint32, elements int) *sweep {
	r := newRig(t)
	r.bootAt(at)
	r.join("n1", 8, 4)
	spec := batchSpec()
	spec.Array, spec.Requeue = fmt.Sprint("0-", elements-1), true
	return &sweep{rig: r, array: r.submit(alice, spec), published: map[string]string{}}
}

// runTrial runs an element that publishes an object of a size, or nothing if that is 0.
func (s *sweep) runTrial(index uint32, size int, code uint32) {
	s.placeElement(s.m.s.Element(s.array, index).Id, index, 1, 0)
	job := s.m.s.Element(s.array, index)
	a := s.m.s.Attempt(job.Id, job.Status.Attempt)
	s.must(member, &logv1.StartAttempt{JobId: job.Id, Fence: a.Fence, Prepared: prepared(a.Placement)})
	if size > 0 {
		object := fmt.Sprintf(`{"v":"%04d%s"}`, index, strings.Repeat("x", size-len(`{"v":"0000"}`)))
		s.must(alice, &logv1.PublishOutputs{JobId: job.Id, Json: []byte(object)})
		if code == 0 {
			s.published[fmt.Sprintf("%d_%d", s.array, index)] = object
		}
	}
	s.finish(job.Id, a.Fence, code)
}

func (s *sweep) submitCollector() uint32 {
	spec := batchSpec()
	spec.Requeue, spec.Dependencies = true, []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_ANY, JobId: s.array}}
	return s.submit(alice, spec)
}

// expectAllOrHeld reports whether the outputs are within the documented limits.
func (s *sweep) expectAllOrHeld(collector uint32) (fits bool) {
	s.t.Helper()
	bytes := 0
	for _, object := range s.published {
		bytes += len(object)
	}
	fits = len(s.published) <= 1000 && bytes <= 16<<20
	status, got := s.check().Job(collector).Status, s.inputs(collector)
	hasAll := maps.Equal(got, s.published) && status.Held == 0
	isRefused := len(got) == 0 && status.Held != 0 && strings.Contains(status.Intervention.GetMessage(), "outputs")
	if fits && !hasAll || !fits && !isRefused {
		s.t.Errorf("job %d has %d of %d outputs, which have %d bytes; it waits for %s", collector, len(got), len(s.published), bytes, status.Reason)
	}
	return fits
}

func TestACollectorGetsAllOutputsOrIsHeld(t *testing.T) {
	outcomes := map[bool]int{}
	collect := func(t *testing.T, rng *rand.Rand, elements, size int) {
		s := startSweep(t, level.Max, elements+2)
		collectors := []uint32{s.submitCollector()}
		silent, failing, midway := rng.Intn(elements/2), elements/2+rng.Intn(elements/2), rng.Intn(elements)
		for i, index := range rng.Perm(elements + 2) {
			switch i {
			case silent:
				s.runTrial(uint32(index), 0, 0)
			case failing:
				s.runTrial(uint32(index), size, 1)
			default:
				s.runTrial(uint32(index), size, 0)
			}
			if i == midway {
				s.reloadSnapshot()
				collectors = append(collectors, s.submitCollector())
			}
		}
		for _, collector := range append(collectors, s.submitCollector()) {
			outcomes[s.expectAllOrHeld(collector)]++
		}
	}
	for _, elements := range []int{1000, 1001} {
		forSeeds(t, 1, func(t *testing.T, rng *rand.Rand) { collect(t, rng, elements, 20) })
	}
	forSeeds(t, 4, func(t *testing.T, rng *rand.Rand) { collect(t, rng, 16+rng.Intn(2), 1<<20) })
	if outcomes[true] < 6 || outcomes[false] < 6 {
		t.Errorf("the seeds do not meet both sides of both limits: %v", outcomes)
	}
}

func TestARerunThatExceedsTheLimitHoldsACollectorOnce(t *testing.T) {
	s := startSweep(t, level.Max, 17)
	for index := range uint32(16) {
		s.runTrial(index, 1<<20, 0)
	}
	s.runTrial(16, 0, 0)
	collector := s.submitCollector()
	s.run(collector, 0)
	s.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{
		Elements: []*apiv1.ArrayElements{{JobId: s.array, Indexes: "16"}}, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true},
	}})
	s.runTrial(16, 20, 0)
	s.must(alice, requeueOf(collector))
	s.expectAllOrHeld(collector)

	s.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{collector}, Change: &apiv1.UpdateJobRequest_Hold{}}})
	fence := s.start(collector, s.placement(1, 0, 1))
	s.must(alice, requeueOf(collector))
	s.report(1, collector, fence, &logv1.AttemptReaped{})
	if status := s.check().Job(collector).Status; status.Held != 0 || len(status.Inputs) > 0 {
		t.Errorf("after a release and a restart: %s", text(status))
	}
}

func TestElementsOfALateArrayKeepTheirInputs(t *testing.T) {
	for _, size := range []int{20, 1 << 20} {
		for _, isArchived := range []bool{false, true} {
			s := startSweep(t, level.Max, 18)
			for index := range uint32(17) {
				s.runTrial(index, size, 0)
			}
			s.runTrial(17, 0, 0)
			lookup := &logv1.ArchiveLookup{}
			var trials []uint32
			for job := range s.m.s.ArrayRecords(s.array, false) {
				trials = append(trials, job.Id)
				lookup.Outcomes = append(lookup.Outcomes, &logv1.JobOutcome{
					JobId: job.Id, Uid: alice.Uid, State: jobCompleted, OutputsBlob: job.Status.OutputsBlob,
					ArrayJobId: s.array, ArrayIndexes: job.Status.ArrayIndexes, Array: job.Spec.Array,
				})
			}
			submission := submissionAfterOK(s.array, nil)
			spec := submission.GetSubmitJobs().Specs[0]
			spec.Array, spec.Dependencies[0].Kind = "15-17", apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING
			if isArchived {
				s.archiveJobs(trials...)
				for _, object := range s.published { // as the server recalls them
					s.must(alice, &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{batchSpec()}, Blobs: []*logv1.BlobContent{blobOf(script), blobOf(object)}})
				}
				lookup.Moves, submission.ArchiveLookup = s.m.s.Archive().Moves, lookup
			}
			late := s.m.s.NextJobID()
			if refusal := s.entry(submission)[0].Refusal; refusal != nil {
				t.Fatal(refusal)
			}
			if size == 20 && !isArchived {
				s.archiveJobs(trials...)
			}
			for cpu, index := range []uint32{15, 16, 17} {
				if job := s.check().Element(late, index); size > 20 && isArchived {
					if job.Status.Held == 0 {
						t.Errorf("element %d is not held", index)
					}
					continue
				}
				s.placeElement(s.m.s.Element(late, index).Id, index, 1, uint(cpu))
				name := fmt.Sprintf("%d_%d", s.array, index)
				if got := s.inputs(s.m.s.Element(late, index).Id); got[name] != s.published[name] || len(got) > 1 {
					t.Errorf("size %d, archived %t: element %d lacks its input, or has others: %d", size, isArchived, index, len(got))
				}
			}
		}
	}
}

func TestOutputsAreCutBelowLevel13(t *testing.T) {
	s := startSweep(t, level.WholeResults-1, 17)
	for index := range uint32(17) {
		s.runTrial(index, 1<<20, 0)
	}
	if status := s.status(s.submitCollector()); status.Held != 0 || len(status.Inputs) != 16 {
		t.Errorf("held is %d, with %d inputs", status.Held, len(status.Inputs))
	}
}

// countSkippedForGood leaves out the checkpoints that were passed over, which may still get a job.
func (s *scriptRun) countSkippedForGood() uint32 {
	skipped := s.status(s.job).VerifiedCheckpoints.SkippedEvaluations
	for _, c := range s.m.s.Ledger(s.job) {
		if c.Evaluation.GetState() == apiv1.CheckpointEvaluation_STATE_SKIPPED && c.Evaluation.JobId == 0 {
			skipped--
		}
	}
	return skipped
}

func TestAnEvaluationCompletesOnlyOnTheStepThatItWasTold(t *testing.T) {
	outcomes := map[apiv1.JobState]int{}
	forSeeds(t, 30, func(t *testing.T, rng *rand.Rand) {
		s := startEvaluated(t, 0, 0)
		files := map[string]*apiv1.Checkpoint{}
		var unscanned []*apiv1.Checkpoint
		scan := func() {
			for _, c := range unscanned {
				if files[c.Path] == c {
					s.tell(&logv1.CheckpointSeen{Checkpoint: c})
				}
			}
			unscanned = nil
		}
		step := uint64(0)
		train := func() {
			for range rng.Intn(3) {
				step += 10
				c := s.sampled(finiteWeights, step)
				if rng.Intn(2) == 0 {
					c.Path = "/out/last.pt"
				}
				files[c.Path], unscanned = c, append(unscanned, c)
				if rng.Intn(2) == 0 {
					scan()
				}
			}
		}
		for range 12 {
			train()
			waiting := s.status(s.job).VerifiedCheckpoints.GetActiveJobIds()
			if len(waiting) == 0 {
				continue
			}
			job := s.m.s.Job(waiting[rng.Intn(len(waiting))])
			variables := strings.Split(s.outputs(job.Spec.EnvironmentBlob), "\x00")
			path, toldStep := strings.TrimPrefix(variables[0], "MUSTER_EVALUATE_PATH="), strings.TrimPrefix(variables[1], "MUSTER_EVALUATE_STEP=")
			fence := s.start(job.Id, s.placement(1, 0, 2))
			train()
			ordered := submit.EvaluatedCheckpoint(s.check(), job)
			train()
			readStep := fmt.Sprint(files[path].Step)
			s.publish(job.Id, 0, `{"read":`+readStep+`}`)
			if canNodeLook := rng.Intn(3) > 0; !canNodeLook {
				scan()
			} else if ordered != nil && files[ordered.Path].ManifestHash != ordered.ManifestHash {
				n := s.m.s.Node(2)
				s.must(agentOf("n2"), &logv1.ReportTasks{Node: 2, Epoch: n.Epoch, Instance: n.Instance, Reports: []*logv1.TaskReport{
					{JobId: job.Id, Fence: fence, Event: &logv1.TaskReport_EvaluatedReplaced{EvaluatedReplaced: true}},
				}})
			}
			skipped := s.countSkippedForGood()
			s.report(2, job.Id, fence, &logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, 0, 0)})
			s.report(2, job.Id, fence, &logv1.AttemptReaped{})

			status := s.check().Job(job.Id).Status
			counts := status.State == jobCompleted && status.OutputsBlob != ""
			isSkipped := status.State == jobCancelled && status.OutputsBlob == "" && s.countSkippedForGood() > skipped
			if readStep == toldStep && !counts || readStep != toldStep && !isSkipped {
				t.Fatalf("job %d was told step %s, read step %s, and is %s", job.Id, toldStep, readStep, status.State)
			}
			outcomes[status.State]++
		}
	})
	if outcomes[jobCompleted] < 20 || outcomes[jobCancelled] < 20 {
		t.Errorf("the seeds hardly meet both outcomes: %v", outcomes)
	}
}

func TestAWebhookGetsEachEventOrItsNameAndFinalEventsFirst(t *testing.T) {
	forSeeds(t, 30, func(t *testing.T, rng *rand.Rand) {
		settings := testWebhook("small", "job.submitted", "job.ended")
		settings.MaxBacklog = uint32(10 + rng.Intn(40))
		r := webhookRig(t, settings)
		status := func() *apiv1.WebhookStatus { return r.m.s.Webhook("small").Status }
		var happened []string
		var received []*apiv1.WebhookEvent
		deliver := func(events int, acknowledges bool) {
			from := status().Delivered
			through := min(newestSequence(status()), from+min(uint64(events), state.WebhookWindow(settings)))
			for sequence := from + 1; sequence <= through; sequence++ {
				if event := r.m.s.WebhookEvent("small", sequence); sequence > uint64(len(received)) {
					received = append(received, event)
				} else if text(event) != text(received[sequence-1]) {
					t.Fatalf("event %d was posted as %v, and is %v", sequence, received[sequence-1], event)
				}
			}
			if acknowledges {
				r.must(member, r.acknowledgement("small", through))
			}
		}
		var jobs []uint32
		deliveryPercent := rng.Intn(30)
		for range 400 {
			switch n := rng.Intn(100); {
			case n < deliveryPercent:
				deliver(1+rng.Intn(20), rng.Intn(3) > 0)
			case n == 99:
				r.reloadSnapshot()
			case len(jobs) == 0 || rng.Intn(2) == 0:
				jobs = append(jobs, r.submit(alice, batchSpec()))
				happened = append(happened, fmt.Sprint("job.submitted ", jobs[len(jobs)-1]))
			default:
				at := rng.Intn(len(jobs))
				r.must(alice, &logv1.CancelJobs{JobIds: jobs[at : at+1]})
				happened = append(happened, fmt.Sprint("job.ended ", jobs[at]))
				isKept := nameOfEvent(r.m.s.WebhookEvent("small", newestSequence(status()))) == happened[len(happened)-1]
				for sequence := status().Delivered + state.WebhookWindow(settings) + 1; !isKept && sequence <= newestSequence(status()); sequence++ {
					if event := r.m.s.WebhookEvent("small", sequence); event.Type == "job.submitted" || status().Backlog < settings.MaxBacklog {
						t.Fatalf("the end of job %d was dropped from a backlog of %d, which has %v", jobs[at], status().Backlog, event)
					}
				}
				jobs = slices.Delete(jobs, at, at+1)
			}
			if status().Backlog > settings.MaxBacklog {
				t.Fatalf("the backlog has %d events", status().Backlog)
			}
		}
		for status().Backlog > 0 {
			deliver(1000, true)
		}
		expectReceivedOrNamed(t, happened, received)
		if n := r.storedEvents(); n != 0 {
			t.Errorf("%d events are left", n)
		}
	})
}

func nameOfEvent(event *apiv1.WebhookEvent) string {
	return fmt.Sprint(event.Type, " ", event.Data.Job.GetId())
}

// expectReceivedOrNamed checks that the events came in order, and that the overflow events name exactly as many as are missing.
func expectReceivedOrNamed(t *testing.T, happened []string, received []*apiv1.WebhookEvent) {
	var arrived []string
	isNamed, unexplained := map[string]bool{}, map[string]int{}
	for _, event := range received {
		if event.Type != "webhook.overflow" {
			arrived = append(arrived, nameOfEvent(event))
		}
		for _, d := range event.Data.DroppedEvents {
			unexplained[d.Type] -= int(d.Count)
			for _, jobs := range d.Jobs {
				for id := jobs.First; id <= jobs.Last; id++ {
					isNamed[fmt.Sprint(d.Type, " ", id)] = true
				}
			}
		}
	}
	for _, name := range happened {
		if len(arrived) > 0 && arrived[0] == name {
			arrived = arrived[1:]
			continue
		}
		unexplained[strings.Fields(name)[0]]++
		if !isNamed[name] {
			t.Fatalf("%s was lost without a word", name)
		}
	}
	if len(arrived) > 0 || unexplained["job.submitted"] != 0 || unexplained["job.ended"] != 0 {
		t.Errorf("%q came out of order; the counts are off by %v", arrived, unexplained)
	}
}

func TestAFullMailQueueKeepsTheEndsOfJobs(t *testing.T) {
	const jobs = 1100
	r := mailRig(t)
	for range jobs {
		r.run(r.submit(alice, mailSpec("BEGIN,END")), 0)
	}
	ends := 0
	for entry := range r.check().UserMail(alice.Uid) {
		if entry.GetMail().Type == apiv1.MailType_MAIL_TYPE_END {
			ends++
		}
	}
	queue := r.m.s.MailQueue()
	if lost := dropped.Describe(queue.Lost); ends != jobs || queue.Dropped != 200 || lost != "200 BEGIN (jobs 1-100,1001-1100)" {
		t.Errorf("%d ends are kept; lost: %s", ends, lost)
	}
}
