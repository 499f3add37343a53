package control

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	day      = 24 * time.Hour
	runLimit = 20 * day
)

// site is a rig with a run of 20 days on two nodes.
type site struct {
	*rig
	nodes []*agent
	run   uint32
}

// onSite runs a test on a cluster of that many nodes. No proposal of the leader may be refused.
func onSite(t *testing.T, nodes int, test func(s *site)) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{rig: newRig(t, nil, Faults{})}
		defer s.end()
		s.configure(func(c *apiv1.Configuration) { c.Partitions[0].MaxTimeS = 0 })
		s.nodes = s.tidy(nodes)
		test(s)
		if len(s.log.refused) > 0 {
			t.Errorf("refused proposals: %v", s.log.refused)
		}
		if err := fsm.CheckInvariants(s.log.View()); err != nil {
			t.Error(err)
		}
	})
}

func (s *site) configure(change func(*apiv1.Configuration)) {
	c := proto.CloneOf(s.log.View().Configuration())
	change(c)
	s.must(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: c}}})
}

func longRun() *apiv1.JobSpec {
	run := spec(2)
	run.TimeLimitS, run.Recovery = uint32(runLimit/time.Second), &apiv1.RecoveryPolicy{AutoResume: new(true)}
	return run
}

func (s *site) start(run *apiv1.JobSpec) {
	s.t.Helper()
	s.run = s.submit(run)
	s.eventually(time.Second, "the run starts", s.running(s.run))
}

func (s *site) status() *apiv1.JobStatus { return s.job(s.run).Status }

func (s *site) attempt() *apiv1.Attempt { return s.log.View().Attempt(s.run, s.status().Attempt) }

func (s *site) endAttempt(class apiv1.FailureClass) {
	end := &logv1.EndAttempt{JobId: s.run, Fence: s.attempt().Fence, Failure: class, Sentence: "the test says so"}
	s.must(&logv1.Command{Op: &logv1.Command_EndAttempt{EndAttempt: end}})
	time.Sleep(20 * time.Second)
}

func (s *site) crash() { s.endAttempt(apiv1.FailureClass_FAILURE_CLASS_USER_CODE) }

// reachLimit does what the supervisors do at the attempt's limit.
func (s *site) reachLimit() {
	time.Sleep(time.Until(s.shownEnd()))
	s.endAttempt(apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT)
}

func (s *site) save() {
	s.nodes[0].resume.Store(&logv1.ResumeCheck{Path: "/ckpt/7"})
	s.must(&logv1.Command{Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Gid: 100, Name: "alice"},
		Op: &logv1.Command_CommitCheckpoint{CommitCheckpoint: &logv1.CommitCheckpoint{Checkpoint: &apiv1.Checkpoint{
			JobId: s.run, Fence: s.attempt().Fence, Step: 7, Path: "/ckpt/7", ManifestHash: hashOf("x"),
			Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED, Verdict: apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE}}}})
}

// shownEnd is the end that squeue shows.
func (s *site) shownEnd() time.Time {
	return s.status().StartTime.AsTime().Add(seconds(s.status().TimeLimitS))
}

// wantCap checks that the run is in this attempt, with a cap of this cause at most a minute before a time.
func (s *site) wantCap(attempt uint32, cause apiv1.TimeCap_Cause, end time.Time) {
	s.t.Helper()
	time.Sleep(2 * reviewRunsEvery)
	status := s.status()
	if status.State != apiv1.JobState_JOB_STATE_RUNNING || status.Attempt != attempt || status.Cap.GetCause() != cause {
		s.t.Fatalf("want attempt %d to run with %v: %v", attempt, cause, status)
	}
	if early := end.Sub(s.shownEnd()); early < -time.Second || early > time.Minute {
		s.t.Errorf("the run is shown to end at %v, want %v", s.shownEnd(), end)
	}
	if a := s.attempt(); a.TimeLimitS != status.TimeLimitS {
		s.t.Errorf("the attempt has %d s, and the job shows %d s", a.TimeLimitS, status.TimeLimitS)
	}
}

func (s *site) wantWholeLimit(attempt uint32) {
	s.t.Helper()
	time.Sleep(time.Second) // It may have yet to start.
	s.wantCap(attempt, apiv1.TimeCap_CAUSE_UNSPECIFIED, s.status().StartTime.AsTime().Add(runLimit))
}

func (s *site) wantStall(cause, remedy string) {
	s.t.Helper()
	if early := s.status().Intervention; early != nil {
		s.t.Errorf("a person is called at once: %v", early)
	}
	time.Sleep(stalledAfter)
	got := s.status().Intervention
	if got.GetKind() != apiv1.Intervention_KIND_CANNOT_RESTART || !strings.Contains(got.Message, cause) || !strings.Contains(got.Message, remedy) {
		s.t.Fatalf("want a call for %q with the remedy %q: %v", cause, remedy, s.status())
	}
}

func (s *site) wantQuietWait() {
	s.t.Helper()
	time.Sleep(3 * stalledAfter)
	if status := s.status(); status.State != apiv1.JobState_JOB_STATE_PENDING || status.Intervention != nil || status.Ahead {
		s.t.Fatalf("want the run to wait at its usual priority, and no call for a person: %v", status)
	}
}

func between(r *apiv1.Reservation, start, end time.Time) *apiv1.Reservation {
	r = proto.CloneOf(r)
	r.StartTime, r.EndTime = stamp(start), stamp(end)
	return r
}

func (s *site) move(r *apiv1.Reservation) {
	s.reserve(&apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Update{Update: r}})
}

func (s *site) removeReservation(name string) {
	s.reserve(&apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Remove{Remove: name}})
}

func (s *site) announceMaintenance(in time.Duration) time.Time {
	start := time.Now().Add(in)
	s.reserve(making(between(&apiv1.Reservation{Name: "fw", NodeList: "ALL", Maintenance: true}, start, start.Add(30*time.Minute))))
	return start
}

var ownReservation = &apiv1.Reservation{Name: "own", NodeList: "n[1-2]", Users: []string{"alice"}}

// startReserved starts the run in a reservation, and then lets that end after some time.
func (s *site) startReserved(run *apiv1.JobSpec, left time.Duration) (moveEnd func(time.Time), end time.Time) {
	start := time.Now()
	moveEnd = func(end time.Time) { s.move(between(ownReservation, start, end)) }
	s.reserve(making(between(ownReservation, start, start.Add(runLimit+day))))
	run.Reservation = ownReservation.Name
	s.start(run)
	end = time.Now().Add(left)
	moveEnd(end)
	return moveEnd, end
}

// setBudget gives the account enough for the run's 16 GPUs for that long.
func (s *site) setBudget(d time.Duration) {
	change := accountsOf(1000)
	change.GetChangeAccounts().Request.Accounts[0].Limits.GpuMinutes = new(16 * uint64(d/time.Minute))
	s.must(change)
	s.configure(func(c *apiv1.Configuration) { c.Settings = &apiv1.Settings{EnforceAccounts: true} })
}

func TestARunRestartsAcrossMaintenanceAndGetsItsNotice(t *testing.T) {
	onSite(t, 3, func(s *site) {
		s.start(longRun())
		start := s.announceMaintenance(30 * time.Minute)
		s.crash()
		s.wantWholeLimit(2)
		s.nodes[1].stop()
		time.Sleep(time.Minute)
		s.wantWholeLimit(3)

		time.Sleep(time.Until(start.Add(-time.Minute)))
		if n := records.NoticeOf(s.attempt()); n.GetCause() != apiv1.NoticeCause_NOTICE_CAUSE_MAINTENANCE {
			t.Fatalf("a minute before the maintenance the notice is %v", n)
		}
		s.wantQuietWait()
		time.Sleep(20 * time.Minute)
		s.wantWholeLimit(4)
	})
}

func TestOnlyANewJobThatDeclaresHowItResumesStartsAcrossMaintenance(t *testing.T) {
	directory := &apiv1.CheckpointOptions{Directories: []string{"/ckpt"}}
	failOnPreemption := []*apiv1.RecoveryRule{{Failure: apiv1.FailureClass_FAILURE_CLASS_PREEMPTION, Action: apiv1.RecoveryAction_RECOVERY_ACTION_FAIL}}
	for name, c := range map[string]struct {
		change func(*apiv1.JobSpec)
		starts bool
	}{
		"declared":                {func(*apiv1.JobSpec) {}, true},
		"no directory":            {func(j *apiv1.JobSpec) { j.Checkpoint = nil }, false},
		"the partition's default": {func(j *apiv1.JobSpec) { j.Recovery = nil }, false},
		"only --requeue":          {func(j *apiv1.JobSpec) { j.Recovery.AutoResume = new(false) }, false},
		"ends when preempted":     {func(j *apiv1.JobSpec) { j.Recovery.Rules = failOnPreemption }, false},
	} {
		t.Run(name, func(t *testing.T) {
			onSite(t, 2, func(s *site) {
				s.configure(func(c *apiv1.Configuration) { c.Partitions[0].AutoResume = true })
				s.announceMaintenance(7 * day)
				waiter := longRun() // Its backfill reservation begins when the maintenance is over.
				waiter.Recovery.AutoResume = new(false)
				s.submit(waiter)
				run := longRun()
				run.Checkpoint = directory
				c.change(run)
				s.run = s.submit(run)
				time.Sleep(10 * time.Second)
				if s.running(s.run)() != c.starts {
					t.Errorf("the job is %v", s.status())
				}
			})
		})
	}
}

func TestARunPrefersTheNodesThatItCanKeep(t *testing.T) {
	onSite(t, 4, func(s *site) {
		start := time.Now().Add(day)
		s.reserve(making(between(&apiv1.Reservation{Name: "fw", NodeList: "n[1-2]", Maintenance: true}, start, start.Add(time.Hour))))
		run := longRun()
		run.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/ckpt"}}
		s.start(run)
		if nodes := s.status().NodeList; nodes != "n[3-4]" {
			t.Errorf("it runs on %s", nodes)
		}
	})
}

func TestTheCapMovesWithTheEndOfTheRunsReservation(t *testing.T) {
	requeued := longRun()
	requeued.Recovery, requeued.AutomaticRecovery = nil, true
	for name, run := range map[string]*apiv1.JobSpec{"--auto-resume": longRun(), "--requeue": requeued} {
		t.Run(name, func(t *testing.T) {
			onSite(t, 2, func(s *site) {
				moveEnd, end := s.startReserved(run, 11*time.Minute)
				s.wantCap(1, apiv1.TimeCap_CAUSE_OWN_RESERVATION, end)
				s.endAttempt(apiv1.FailureClass_FAILURE_CLASS_HARDWARE)
				s.wantCap(2, apiv1.TimeCap_CAUSE_OWN_RESERVATION, end)
				for _, moved := range []time.Time{end.Add(5 * day), end.Add(time.Hour)} {
					moveEnd(moved)
					s.wantCap(2, apiv1.TimeCap_CAUSE_OWN_RESERVATION, moved)
				}
				moveEnd(end.Add(30 * day))
				s.wantWholeLimit(2)
			})
		})
	}
}

func TestARunWithoutATimeLimitLastsAsLongAsItsReservation(t *testing.T) {
	onSite(t, 2, func(s *site) {
		run := longRun()
		run.TimeLimitS, run.TimeMinS = fsm.Unlimited, 3600
		moveEnd, end := s.startReserved(run, time.Hour)
		s.wantCap(1, apiv1.TimeCap_CAUSE_OWN_RESERVATION, end)
		moveEnd(end.Add(40 * day))
		s.wantCap(1, apiv1.TimeCap_CAUSE_OWN_RESERVATION, end.Add(40*day))
	})
}

func TestARunEndsWithItsReservationUnlessThatIsExtendedDuringTheNotice(t *testing.T) {
	for _, isExtended := range []bool{false, true} {
		onSite(t, 2, func(s *site) {
			moveEnd, end := s.startReserved(longRun(), 10*time.Minute)
			s.crash()
			if noticeS := s.attempt().LimitNoticeS; noticeS != 120 {
				t.Errorf("the notice is %d s", noticeS)
			}
			time.Sleep(time.Until(end.Add(-time.Minute)))
			if isExtended {
				moveEnd(end.Add(30 * day))
			}
			s.wantCap(2, apiv1.TimeCap_CAUSE_OWN_RESERVATION, end) // The program is saving to exit.
			s.reachLimit()
			if isExtended {
				s.wantWholeLimit(3)
			} else if status := s.status(); status.State != apiv1.JobState_JOB_STATE_TIMEOUT || !strings.Contains(status.Sentence, "reservation own ends") {
				t.Errorf("the job is %v", status)
			}
		})
	}
}

func TestARunDoesNotRestartWithinTheLeadOfItsOwnSignal(t *testing.T) {
	onSite(t, 2, func(s *site) {
		run := longRun()
		run.WarnSignal = &apiv1.WarnSignal{Signal: 10, LeadS: 900}
		s.startReserved(run, 14*time.Minute)
		s.crash()
		s.wantStall("reservation own ends", "more nodes or time")
	})
}

func TestARunLeavesBeforeTheReservationOfOthersAndGoesOnAfterIt(t *testing.T) {
	onSite(t, 2, func(s *site) {
		s.start(longRun())
		s.endAttempt(apiv1.FailureClass_FAILURE_CLASS_HANG)
		others := &apiv1.Reservation{Name: "others", NodeList: "n2", Users: []string{"bob"}, IgnoreJobs: true}
		start := time.Now().Add(10 * time.Minute)
		s.reserve(making(between(others, start, start.Add(20*time.Minute))))
		s.wantWholeLimit(2)
		s.crash()
		s.wantCap(3, apiv1.TimeCap_CAUSE_OTHER_RESERVATION, start)
		start = start.Add(5 * time.Minute)
		s.move(between(others, start, start.Add(20*time.Minute)))
		s.wantCap(3, apiv1.TimeCap_CAUSE_OTHER_RESERVATION, start)
		s.reachLimit()
		s.wantQuietWait()
		time.Sleep(6 * time.Minute)
		s.wantWholeLimit(4)
	})
}

func TestARunUsesWhatIsLeftOfItsBudgetAndThenCallsAPerson(t *testing.T) {
	onSite(t, 2, func(s *site) {
		s.setBudget(runLimit)
		s.start(longRun())
		began := time.Now()
		time.Sleep(time.Minute)
		s.crash()
		s.wantCap(2, apiv1.TimeCap_CAUSE_BUDGET, began.Add(runLimit))
		s.setBudget(15 * time.Minute)
		s.wantCap(2, apiv1.TimeCap_CAUSE_BUDGET, began.Add(15*time.Minute))
		s.reachLimit()
		s.wantStall("account lab may use", "sacctmgr modify")
		if usedS := s.log.View().Entry("usage/lab/alice").GetUsage().GetGpuS(); usedS > 16*15*60 || usedS < 16*14*60 {
			t.Errorf("%d GPU-seconds are used of %d", usedS, 16*15*60)
		}
		s.setBudget(2 * runLimit)
		s.wantWholeLimit(3)
		if needed := s.status().Intervention; needed != nil {
			t.Errorf("a person is still called: %v", needed)
		}
	})
}

func TestACrashGivesARunNoBudgetThatOtherJobsWaitFor(t *testing.T) {
	onSite(t, 3, func(s *site) {
		s.setBudget(runLimit + 20*time.Minute)
		s.start(longRun())
		time.Sleep(30 * time.Minute)
		s.crash()
		evaluation := spec(1)
		evaluation.TimeLimitS = 30 * 60
		id := s.submit(evaluation)
		s.eventually(10*time.Second, "the other job starts", s.running(id))
		s.wantCap(2, apiv1.TimeCap_CAUSE_BUDGET, s.status().SubmitTime.AsTime().Add(runLimit+5*time.Minute))
	})
}

func TestACrashProlongsATurnOnlyWhileNoJobWaits(t *testing.T) {
	onSite(t, 2, func(s *site) {
		run := longRun()
		run.TimeLimitS = 4 * 3600
		s.start(run)
		end := s.shownEnd()
		waiter := s.submit(spec(2))
		time.Sleep(90 * time.Minute)
		s.save()
		s.crash()
		s.wantCap(2, apiv1.TimeCap_CAUSE_QUEUE, end.Add(30*time.Second))
		s.must(cancelling(waiter))
		s.wantCap(2, apiv1.TimeCap_CAUSE_UNSPECIFIED, s.status().StartTime.AsTime().Add(4*time.Hour))
	})
}

func TestARestartGetsTheTimeUpToItsDeadline(t *testing.T) {
	onSite(t, 2, func(s *site) {
		run := longRun()
		run.TimeLimitS, run.Deadline = 600, stamp(time.Now().Add(11*time.Minute))
		s.start(run)
		time.Sleep(2 * time.Minute)
		s.endAttempt(apiv1.FailureClass_FAILURE_CLASS_PREEMPTION)
		s.wantCap(2, apiv1.TimeCap_CAUSE_DEADLINE, run.Deadline.AsTime())
		s.reachLimit()
		if state := s.status().State; state != apiv1.JobState_JOB_STATE_DEADLINE {
			t.Errorf("the job is %v", state)
		}
	})
}

func TestAPersonIsCalledForARunWhoseReservationIsGoneAlsoByANewLeader(t *testing.T) {
	onSite(t, 2, func(s *site) {
		s.startReserved(longRun(), runLimit)
		s.removeReservation("own")
		s.crash()
		s.depose()
		s.lead()
		s.wantStall("reservation", "Reservation=")
	})
}

func TestNoPersonIsCalledForAJobWithoutWorkToContinue(t *testing.T) {
	onSite(t, 2, func(s *site) {
		plain := longRun()
		plain.Recovery = nil
		s.startReserved(plain, runLimit)
		s.removeReservation("own")
		s.endAttempt(apiv1.FailureClass_FAILURE_CLASS_PREEMPTION)
		s.wantQuietWait()
	})
}

func TestTheOwnerHearsADayBeforeTheEndOfALongRun(t *testing.T) {
	onSite(t, 2, func(s *site) {
		moveEnd, end := s.startReserved(longRun(), day+5*time.Minute)
		s.crash()
		if early := s.status().EndWarning; early != nil {
			t.Errorf("warned early: %v", early)
		}
		time.Sleep(5 * time.Minute)
		warning := s.status().EndWarning
		if !strings.Contains(warning.GetMessage(), "because reservation own ends; ask an operator to run `scontrol update ReservationName=own") {
			t.Fatalf("the warning is %v", warning)
		}
		if signals := s.attempt().Signals; len(signals) != 1 || !strings.Contains(signals[0].String(), "the run stops at") {
			t.Errorf("the job's output gets %v", signals)
		}
		s.crash()
		time.Sleep(time.Minute)
		if signals := s.attempt().Signals; len(signals) > 0 || !proto.Equal(s.status().EndWarning, warning) {
			t.Errorf("a restart has repeated the warning: %v, %v", signals, s.status().EndWarning)
		}
		moveEnd(end.Add(5 * day))
		time.Sleep(2 * reviewRunsEvery)
		if stale := s.status().EndWarning; stale != nil {
			t.Errorf("after the extension the warning is %v", stale)
		}
	})
}
