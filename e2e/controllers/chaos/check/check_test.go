package check

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
)

// at returns the time so many seconds into a run.
func at(seconds int) time.Time { return time.Unix(int64(seconds), 0) }

func request(verb history.Verb, call, end int, outcome history.Outcome) history.Request {
	return history.Request{Client: 1, Verb: verb, Name: "target", JobID: 5, Call: at(call), Return: at(end), Outcome: outcome}
}

func read(call int, seen history.JobView) history.Request {
	r := request(history.Read, call, call+1, history.Done)
	r.Seen = seen
	return r
}

func event(seconds int, job uint32, attempt int, node string, kind history.EventKind, step int, listing ...int) history.Event {
	return history.Event{Time: at(seconds), JobID: job, Attempt: attempt, Node: node, Kind: kind, Step: step, Listing: listing}
}

func fault(kind string, start, end int, hosts ...string) history.Fault {
	return history.Fault{Kind: kind, Hosts: hosts, Start: at(start), End: at(end)}
}

func mild(f history.Fault) history.Fault {
	f.IsMild = true
	return f
}

// cleanRun has a trainer (job 1) that loses its node at 104 s, a pipeline (2, 3), an urgent job (4) and a target (5).
func cleanRun() history.Record {
	once := []history.Attempt{{Number: 1, Nodes: []string{"n3"}}}
	return history.Record{
		Controllers: []string{"c1", "c2", "c3"}, Nodes: []string{"n1", "n2", "n3"},
		Healed:  at(130),
		Faults:  []history.Fault{fault("kill-host", 104, 130, "n1")},
		Charges: []history.Charge{{Node: "n1", Time: at(115), JobID: 1}},
		Jobs: []history.Job{
			{ID: 1, Name: "trainer", Role: history.Trainer, State: history.Completed, Constraints: history.Constraints{Keep: 2}, Attempts: []history.Attempt{
				{Number: 1, Nodes: []string{"n1"}, Start: at(60), End: at(115), Failure: "HARDWARE"}, {Number: 2, Nodes: []string{"n2"}},
			}},
			{ID: 2, Name: "first", Role: history.Stage, State: history.Completed, Attempts: once},
			{ID: 3, Name: "second", Role: history.Stage, State: history.Completed, Attempts: once, Constraints: history.Constraints{After: 2}},
			{ID: 4, Name: "urgent", Role: history.Urgent, State: history.Completed, Attempts: once},
			{ID: 5, Name: "target", Role: history.Target, State: "CANCELLED"},
		},
		Events: []history.Event{
			event(1, 2, 1, "n3", history.Started, 0), event(3, 2, 1, "n3", history.Finished, 3),
			event(4, 3, 1, "n3", history.Started, 0), event(5, 3, 1, "n3", history.Finished, 3),
			event(6, 4, 1, "n3", history.Started, 0), event(7, 4, 1, "n3", history.Finished, 3),
			event(100, 1, 1, "n1", history.Started, 0), event(101, 1, 1, "n1", history.Saved, 10), event(103, 1, 1, "n1", history.Saved, 20),
			event(120, 1, 2, "n2", history.Started, 20), event(125, 1, 2, "n2", history.TornAside, 20, 25),
			event(127, 1, 2, "n2", history.InPlace, 20, 10, 20), event(135, 1, 2, "n2", history.Saved, 30),
			event(136, 1, 2, "n2", history.Listed, 31, 20, 30), event(140, 1, 2, "n2", history.Finished, 35),
		},
		Requests: []history.Request{
			request(history.Submit, 200, 201, history.Done),
			request(history.Hold, 210, 211, history.Done), read(212, history.JobView{IsHeld: true}),
			request(history.Release, 220, 221, history.Done), read(222, history.JobView{}),
			request(history.Cancel, 240, 241, history.Done), request(history.Hold, 242, 243, history.JobEnded),
		},
		Digests: []history.Digest{{Controller: "c1", Revision: "1.9.0", Value: "aa"}, {Controller: "c2", Revision: "1.9.0", Value: "aa"}},
	}
}

// A mutation turns the clean run into another.
type mutation func(*history.Record)

func withRequests(requests ...history.Request) mutation {
	return func(r *history.Record) { r.Requests = append(r.Requests, requests...) }
}

// withEvent adds an event, or replaces the one of the same time.
func withEvent(e history.Event) mutation {
	return func(r *history.Record) {
		r.Events = append(slices.DeleteFunc(r.Events, func(old history.Event) bool { return old.Time.Equal(e.Time) }), e)
		slices.SortFunc(r.Events, func(a, b history.Event) int { return a.Time.Compare(b.Time) })
	}
}

func withFaults(faults ...history.Fault) mutation {
	return func(r *history.Record) { r.Faults = faults }
}

func preemptedBy(id uint32) mutation {
	return func(r *history.Record) {
		r.Faults, r.Jobs[0].Attempts[0].Failure, r.Jobs[0].Attempts[0].PreemptedBy = nil, history.Preemption, id
	}
}

func resizedUpTo(nodes int) mutation {
	return both(preemptedBy(0), func(r *history.Record) { r.Jobs[0].ElasticUpTo, r.Jobs[0].Attempts[0].Notice = nodes, resizeNotice })
}

func failedAsUserCode(r *history.Record) { r.Jobs[0].Attempts[0].Failure = history.UserCode }

func withoutFirstAttemptsLog(r *history.Record) {
	r.Events = slices.DeleteFunc(r.Events, func(e history.Event) bool { return e.JobID == 1 && e.Attempt == 1 })
}

func both(first, second mutation) mutation {
	return func(r *history.Record) {
		first(r)
		second(r)
	}
}

func TestACleanRunPassesEveryChecker(t *testing.T) {
	for _, result := range All(cleanRun()) {
		if result.Failed() {
			t.Error(result)
		}
	}
}

func TestEveryCheckerFailsIfItHadNothingToCheck(t *testing.T) {
	for _, result := range All(history.Record{}) {
		if !result.Failed() || !strings.HasPrefix(result.String(), "UNCHECKED") {
			t.Errorf("an empty record gives %q", result)
		}
	}
}

func TestCheckersReportViolationsAndNothingElse(t *testing.T) {
	held, cancelled := history.JobView{IsHeld: true}, history.JobView{IsCancelled: true}
	unknownHold, unknownUpdate := request(history.Hold, 202, 203, history.Unknown), request(history.Update, 202, 203, history.Unknown)
	unknownUpdate.Comment = "x"
	var outage []history.Request
	for second := 100; second < 200; second++ {
		outage = append(outage, request(history.Release, second, second+4, history.Unknown))
	}
	repeatedHold := request(history.Hold, 230, 231, history.Done)
	repeatedHold.IsRepeat = true
	olderResume := withEvent(event(120, 1, 2, "n2", history.Started, 10))
	programFails := withEvent(event(104, 1, 1, "n1", history.Failed, 20))
	onlyOlderInPlace := withEvent(event(127, 1, 2, "n2", history.InPlace, 10, 10))
	newerAside := both(onlyOlderInPlace, withEvent(event(126, 1, 2, "n2", history.WholeAside, 10, 20)))
	rolledBack := func(r *history.Record) { r.Jobs[0].Restarts = []history.Restart{{Attempt: 1, FromStep: 10}} }
	lateHeartbeat := withEvent(event(122, 1, 1, "n1", history.Heartbeat, 25))

	for _, c := range []struct {
		property Property
		name     string
		mutate   mutation
		// want is part of the violation; empty if the history is valid.
		want string
	}{
		{Linearizable, "stale read", withRequests(read(230, held)), "read of job 5 from 00:03:50.000"},
		{Linearizable, "read during a change", withRequests(read(220, held)), ""},
		{Linearizable, "lost job", withRequests(request(history.Read, 230, 231, history.JobUnknown)), "answered JOB_UNKNOWN"},
		{Linearizable, "repeat that takes effect", withRequests(repeatedHold, read(232, held)), "IsHeld:true"},
		{Linearizable, "unknown outcome that takes effect late", withRequests(request(history.Hold, 202, 203, history.Unknown), read(230, held)), ""},
		{Linearizable, "unknown outcome without effect", withRequests(request(history.Cancel, 202, 203, history.Unknown)), ""},
		{Linearizable, "unknown outcome that takes effect twice", withRequests(unknownHold, read(204, held), read(230, held)), "IsHeld:true"},
		{Linearizable, "unknown outcome that takes effect early", withRequests(read(224, held), request(history.Hold, 230, 231, history.Unknown)), "IsHeld:true"},
		{Linearizable, "unknown cancellation that takes effect", func(r *history.Record) {
			r.Requests = append(r.Requests[:5], request(history.Cancel, 202, 203, history.Unknown), read(230, cancelled))
		}, ""},
		{Linearizable, "unknown update that is seen", withRequests(unknownUpdate, read(230, history.JobView{Comment: "x"})), ""},
		{Linearizable, "unknown update that is lost again", withRequests(unknownUpdate, read(204, history.JobView{Comment: "x"})), "read of job 5"},
		{Linearizable, "stale read after a long outage", both(withRequests(outage...), withRequests(read(400, held))), "IsHeld:true"},
		{Linearizable, "change of a cancelled job", withRequests(request(history.Update, 250, 251, history.Done)), "update of job 5"},

		{ExactlyOnce, "lost submission", func(r *history.Record) { r.Jobs = r.Jobs[:4] }, "job 5 (target) does not exist"},
		{ExactlyOnce, "double submission", func(r *history.Record) { r.Jobs = append(r.Jobs, history.Job{ID: 6, Name: "target"}) }, "jobs 5 and 6"},
		{ExactlyOnce, "reused id", func(r *history.Record) { r.Jobs[4].Name = "other" }, "belongs to other"},
		{ExactlyOnce, "lost cancellation", func(r *history.Record) { r.Jobs[4].State = "PENDING" }, "job 5 is PENDING"},
		{ExactlyOnce, "rank started twice", withEvent(event(2, 2, 1, "n3", history.Started, 0)), "and again on n3"},

		{OneAttempt, "overlap", lateHeartbeat, "attempt 1 still ran on n1"},
		{OneAttempt, "overlap on waking", both(lateHeartbeat, withFaults(fault(lateWakeUp, 104, 121, "n1"))), ""},
		{OneAttempt, "overlap despite a power fence", both(lateHeartbeat, withFaults(fault(pauseHost, 104, 121, "n1"))), "still ran"},
		{OneAttempt, "overlap long after waking", both(lateHeartbeat, withFaults(fault(lateWakeUp, 104, 110, "n1"))), "still ran"},
		{OneAttempt, "overlap while another host is paused", both(lateHeartbeat, withFaults(fault(lateWakeUp, 104, 121, "n3"))), "still ran"},

		{NewestResume, "older checkpoint", olderResume, "had saved step 20"},
		{NewestResume, "save of a cut-off node", both(olderResume, withFaults(fault("partition", 102, 130, "n1"), fault(upgrade, 10, 50))), "had saved"},
		{NewestResume, "the same during the upgrade", both(olderResume, withFaults(fault("partition", 102, 130, "n1"), fault(upgrade, 10, 110))), "had saved"},
		{NewestResume, "no checkpoint", withEvent(event(120, 1, 2, "n2", history.Started, 0)), "resumed from step 0"},
		{NewestResume, "save that was not logged", withEvent(event(120, 1, 2, "n2", history.Started, 25)), ""},
		{NewestResume, "torn checkpoint", withEvent(event(121, 1, 2, "n2", history.Unreadable, 20)), "missing or torn"},

		{setAside, "sound save moved", newerAside, "step 20 of attempt 1 in place"},
		{setAside, "abandoned save moved", both(rolledBack, newerAside), ""},
		{setAside, "abandoned save deleted", both(rolledBack, onlyOlderInPlace), "step 20 of attempt 1 set aside"},
		{setAside, "abandoned save left in place", rolledBack, "step 20 of attempt 1 set aside"},

		{localSets, "a rank's own part", withEvent(event(120, 1, 2, "n2", history.Started, 20, 0, 1, 25)), ""},
		{localSets, "another rank's part", withEvent(event(120, 1, 2, "n2", history.Started, 20, 1, 1, 25)), "[1 1 25]"},
		{localSets, "a part for only one rank", withEvent(event(121, 1, 2, "n2", history.Started, 20, 0, 1, 25)), "[] and [1 25]"},

		{CheckpointsKept, "too few left", withEvent(event(136, 1, 2, "n2", history.Listed, 31, 30)), "step 20 was gone"},
		{CheckpointsKept, "newest deleted", withEvent(event(136, 1, 2, "n2", history.Listed, 31, 10, 20)), "step 30 was gone"},
		{CheckpointsKept, "replaced by a torn one", withEvent(event(121, 1, 2, "n2", history.Listed, 21, 20, 25)), "step 10 was gone"},

		{RestartsCaused, "no fault", withFaults(), "attempt 1 of job 1 on [n1] stopped at 00:01:43.000"},
		{RestartsCaused, "fault of another node", withFaults(fault("kill-host", 104, 130, "n3")), "no fault explains"},
		{RestartsCaused, "fault long before", withFaults(fault("partition", 10, 20, "n1", "c1")), "no fault explains"},
		{RestartsCaused, "one controller cut off", withFaults(fault("partition", 90, 130, "c1", "n1", "n2")), "no fault explains"},
		{RestartsCaused, "fault afterwards", withFaults(fault("kill-host", 112, 130, "n1")), "no fault explains"},
		{RestartsCaused, "agent alone", withFaults(fault("kill-agent", 90, 130, "n1")), "no fault explains"},
		{RestartsCaused, "controllers alone", withFaults(fault("kill-host", 90, 130, "c1"), fault("kill-host", 90, 130, "c2")), "no fault explains"},
		{RestartsCaused, "controllers that return briefly", withFaults(fault("kill-host", 70, 92, "c1", "c2"), fault("kill-host", 97, 130, "c1", "c2")), "no fault explains"},
		{RestartsCaused, "controllers that return briefly at the previous level",
			withFaults(fault("kill-host", 70, 92, "c1", "c2"), fault("kill-host", 97, 130, "c1", "c2"), fault(raiseLevel, 200, 201)), "no fault explains"},
		{RestartsCaused, "controllers that return for long", withFaults(fault("kill-host", 60, 85, "c1", "c2"), fault("kill-host", 97, 130, "c1", "c2")), "no fault explains"},
		{RestartsCaused, "controllers and a silent peer", withFaults(fault("kill-host", 90, 130, "c1", "c2"), fault("kill-host", 90, 130, "n3")), ""},
		{RestartsCaused, "agent during a rollback", withFaults(fault("kill-agent", 90, 130, "n1"), fault(rollback, 80, 130)), "no fault explains"},
		{RestartsCaused, "agent of an attempt from before the upgrade", withFaults(fault("kill-agent", 90, 130, "n1"), fault(upgrade, 10, 65)), "no fault explains"},
		{RestartsCaused, "agent after the upgrade", withFaults(fault("kill-agent", 90, 130, "n1"), fault(upgrade, 10, 50)), "no fault explains"},
		{RestartsCaused, "rollback alone", withFaults(fault(rollback, 80, 130, "c1", "n1")), "no fault explains"},
		{RestartsCaused, "power fence alone", withFaults(fault(powerFence, 103, 104, "n1")), "no fault explains"},
		{RestartsCaused, "reboot before", withFaults(fault("kill-host", 90, 95, "n1")), "no fault explains"},
		{RestartsCaused, "partition just before", withFaults(fault("partition", 85, 95, "n1", "c1")), ""},
		{RestartsCaused, "mild fault alone", withFaults(mild(fault("partition", 90, 130, "n1", "c1"))), "no fault explains"},
		{RestartsCaused, "mild fault and another", withFaults(mild(fault("partition", 90, 130, "n1", "c1")), fault("kill-agent", 91, 130, "n2")), ""},
		{RestartsCaused, "one controller and a silent peer", withFaults(fault("kill-host", 90, 130, "c1"), fault("kill-host", 90, 130, "n3")), "no fault explains"},
		{RestartsCaused, "slow controller and a silent peer", withFaults(fault("slow-disk", 90, 130, "c1"), fault("kill-host", 90, 130, "n3")), ""},
		{RestartsCaused, "preemption by an urgent job", preemptedBy(4), ""},
		{RestartsCaused, "growth", resizedUpTo(2), ""},
		{RestartsCaused, "growth at the largest size", resizedUpTo(1), "job 0, which may not preempt"},
		{RestartsCaused, "preemption by an equal", preemptedBy(2), "job 2, which may not preempt"},
		{RestartsCaused, "program that fails", both(programFails, withFaults()), ""},

		{JobsBlamed, "program that fails", both(programFails, failedAsUserCode), ""},
		{JobsBlamed, "fault blamed on the job", failedAsUserCode, "failed as user code"},
		{JobsBlamed, "failed launch", both(failedAsUserCode, withoutFirstAttemptsLog), "failed as user code"},
		{JobsBlamed, "failed launch at the previous level", both(both(failedAsUserCode, withoutFirstAttemptsLog),
			withFaults(fault("full-disk", 50, 130, "n1"), fault(raiseLevel, 200, 201))), "failed as user code"},

		{NodesCharged, "fault of another node", withFaults(fault("kill-host", 104, 130, "n2")), "n1 had no fault"},
		{NodesCharged, "peer in a partition", withFaults(fault("partition", 104, 130, "n2", "n1")), "n1 had no fault"},
		{NodesCharged, "no fault at the previous level", withFaults(fault(raiseLevel, 200, 201)), "n1 had no fault"},
		{NodesCharged, "fault long before", withFaults(fault("kill-host", 10, 30, "n1")), "n1 had no fault"},
		{NodesCharged, "power cut", withFaults(fault(powerCut, 104, 130, "c1", "n1")), "n1 had no fault"},
		{NodesCharged, "killed supervisor", withFaults(fault(lostSupervisor, 104, 104, "n1")), "n1 had no fault"},
		{NodesCharged, "fault that is learned late", func(r *history.Record) { r.Jobs[0].Attempts[0].End, r.Charges[0].Time = at(190), at(190) }, ""},

		{EqualDigests, "difference", func(r *history.Record) { r.Digests[1].Value = "bb" }, "c1 has digest aa and c2 has bb"},
		{EqualDigests, "other revision", func(r *history.Record) {
			r.Digests = append(r.Digests, history.Digest{Controller: "c3", Revision: "1.8.0", Value: "bb"})
		}, ""},
		{EqualDigests, "quarantine", func(r *history.Record) {
			r.Quarantines = []history.Quarantine{{Controller: "c3", Message: "its state at index 9 has digest bb"}}
		}, "c3 stopped serving"},

		{Constraints, "early stage", withEvent(event(2, 3, 1, "n3", history.Started, 0)), "before job 2"},
		{Constraints, "earlier stage runs again", withEvent(event(8, 2, 2, "n3", history.Started, 0)), "before job 2"},
		{Constraints, "outside the reservation", func(r *history.Record) { r.Jobs[3].ReservedNode = "n1" }, "has only n1"},

		{Progress, "stuck job", func(r *history.Record) { r.Jobs[1].State = "PENDING" }, "job 2 (first) is PENDING"},
		{Progress, "completed without finishing", withEvent(event(7, 4, 1, "n3", history.Heartbeat, 1)), "never finished"},
		{Progress, "no save", func(r *history.Record) { r.Healed = at(138) }, "saved nothing"},
		{Progress, "no submission", func(r *history.Record) { r.Requests = nil }, "no submission"},
		{Progress, "refused step", func(r *history.Record) { r.Problems = []string{"submit x: refused"} }, "submit x"},
	} {
		t.Run(string(c.property)+"/"+c.name, func(t *testing.T) {
			record := cleanRun()
			c.mutate(&record)
			results := All(record)
			result := results[slices.IndexFunc(results, func(r Result) bool { return r.Property == c.property })]
			isReported := strings.HasPrefix(result.String(), c.property.Violated()) && strings.Contains(result.String(), c.want)
			switch {
			case c.want == "" && result.Failed():
				t.Errorf("a valid history gives %q", result)
			case c.want != "" && (!result.Failed() || !isReported):
				t.Errorf("got %q, want a violation with %q", result, c.want)
			}
		})
	}
}
