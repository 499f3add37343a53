package recovery

import (
	"fmt"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/state"
)

func rule(class apiv1.FailureClass, action apiv1.RecoveryAction, tries uint32) []*apiv1.RecoveryRule {
	return []*apiv1.RecoveryRule{{Failure: class, Action: action, Tries: tries}}
}

func TestWhatFollowsByClass(t *testing.T) {
	front := apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE_FRONT
	for name, test := range map[string]struct {
		class        apiv1.FailureClass
		requeue      bool
		own, cluster []*apiv1.RecoveryRule
		restarts     uint32
		want         apiv1.RecoveryAction
	}{
		"hardware":                                  {class: hardware, requeue: true, want: actionInPlace},
		"hardware, not to be repeated":              {class: hardware, want: actionFail},
		"preemption":                                {class: preemption, requeue: true, want: apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE},
		"preemption, not to be repeated":            {class: preemption, want: actionFail},
		"hang":                                      {class: hang, requeue: true, want: actionInPlace},
		"an error of the program":                   {class: userCode, requeue: true, want: actionFail},
		"the time limit":                            {class: timeLimit, requeue: true, want: actionFail},
		"the cluster's rule":                        {class: userCode, requeue: true, cluster: rule(userCode, front, 0), want: front},
		"the cluster's rule, not to be repeated":    {class: userCode, cluster: rule(userCode, front, 0), want: actionFail},
		"the job's rule before the cluster's":       {class: hardware, requeue: true, own: rule(hardware, actionHold, 0), cluster: rule(hardware, front, 0), want: actionHold},
		"the job's own wish counts without requeue": {class: userCode, own: rule(userCode, apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE, 0), want: apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE},
		"a rule of another class":                   {class: hardware, requeue: true, own: rule(userCode, actionHold, 0), want: actionInPlace},
		"tries left":                                {class: hardware, requeue: true, own: rule(hardware, actionNone, 2), restarts: 1, want: actionInPlace},
		"no tries left":                             {class: hardware, requeue: true, own: rule(hardware, actionNone, 2), restarts: 2, want: actionHold},
		"the cluster's tries":                       {class: hardware, requeue: true, cluster: rule(hardware, actionNone, 2), restarts: 2, want: actionHold},
	} {
		t.Run(name, func(t *testing.T) {
			settings := state.Defaults(&apiv1.Settings{Recovery: test.cluster})
			d := Decide(Case{
				Spec:     &apiv1.JobSpec{Requeue: test.requeue, Recovery: &apiv1.RecoveryPolicy{Rules: test.own}},
				Status:   &apiv1.JobStatus{RestartsByClass: []*apiv1.ClassCount{{Failure: test.class, Count: test.restarts}}},
				Settings: settings, Failure: test.class, Sentence: "it broke", Started: true, RanS: 6000, Attempt: 1,
			})
			if d.Action != test.want || (d.Held != "") != (d.Action == actionHold) || d.Held != "" && !strings.Contains(d.Held, "it broke") {
				t.Errorf("%+v, want %s", d, test.want)
			}
		})
	}
}

// A program that ends with an error leaves no sentence.
func TestAHoldSaysItsCauseWhenNobodyElseDid(t *testing.T) {
	for name, c := range map[string]Case{
		"held at once":     {Spec: &apiv1.JobSpec{Recovery: &apiv1.RecoveryPolicy{Rules: rule(userCode, actionHold, 0)}}, Status: &apiv1.JobStatus{}},
		"no tries left":    {Spec: &apiv1.JobSpec{Recovery: &apiv1.RecoveryPolicy{Rules: rule(userCode, apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE, 1)}}, Status: &apiv1.JobStatus{RestartsByClass: []*apiv1.ClassCount{{Failure: userCode, Count: 1}}}},
		"without progress": {Spec: &apiv1.JobSpec{Recovery: &apiv1.RecoveryPolicy{Rules: rule(userCode, apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE, 0)}}, Status: &apiv1.JobStatus{StalledRestarts: 3}},
	} {
		c.Settings, c.Failure, c.Started, c.Attempt = state.Defaults(nil), userCode, true, 4
		if d := Decide(c); !strings.Contains(d.Held, ": attempt 4 ended because of errors of its program; ") {
			t.Errorf("%s: %q", name, d.Held)
		}
	}
}

func TestPreemptionAndWhatNeverRanAreNotCharged(t *testing.T) {
	for _, c := range []Case{{Failure: preemption, Started: true}, {Failure: hardware}} {
		c.Spec, c.Status, c.Settings = &apiv1.JobSpec{Requeue: true}, &apiv1.JobStatus{StalledRestarts: 3}, state.Defaults(nil)
		if d := Decide(c); d.Held != "" || d.Stalled != 3 {
			t.Errorf("%s, started %t: %+v", c.Failure, c.Started, d)
		}
	}
}

func entry(step uint64, attempt uint32) *apiv1.Checkpoint {
	path := fmt.Sprint("/c/", step)
	return &apiv1.Checkpoint{Path: path, Step: step, Verdict: complete, ManifestHash: path, Fence: &apiv1.Fence{Attempt: attempt}}
}

func TestALedgerForgetsTheOldestButNeverWhatIsNeeded(t *testing.T) {
	var ledger []*apiv1.Checkpoint
	ledger, _ = Enter(ledger, entry(1_000_000, 1)) // the newest by step, and the oldest entry
	ledger, pinned := Enter(ledger, entry(1, 1))
	ledger = Change(ledger, Find(ledger, pinned.Path), func(c *apiv1.Checkpoint) { c.Pinned = true })
	for step := range uint64(200) {
		ledger, _ = Enter(ledger, entry(10+step, 2))
	}
	if len(ledger) != MaxEntries || Newest(ledger).Step != 1_000_000 || Find(ledger, "/c/1") < 0 || Find(ledger, "/c/10") >= 0 || Find(ledger, "/c/209") < 0 {
		t.Errorf("%d entries, the newest %v", len(ledger), Newest(ledger))
	}
}

func TestFilesThatAreFoundAgainKeepTheirWriter(t *testing.T) {
	ledger, first := Enter(nil, entry(5, 1))
	again, found := Enter(ledger, entry(5, 2))
	if found != first || len(again) != 1 {
		t.Errorf("a scan by the next attempt changed the entry: %v", found)
	}
	ledger = Change(ledger, 0, func(c *apiv1.Checkpoint) { c.Torn = true })
	if ledger, found = Enter(ledger, entry(5, 2)); found.Torn || found.Fence.Attempt != 1 || len(ledger) != 1 {
		t.Errorf("as it was once more: %v", found)
	}
	saved := entry(5, 2)
	saved.ManifestHash = "other"
	if ledger, found = Enter(ledger, saved); found.Fence.Attempt != 2 || found.Regressed || len(ledger) != 1 {
		t.Errorf("saved anew: %v", found)
	}
	if _, found = Enter(ledger, entry(4, 2)); !found.Regressed {
		t.Errorf("a lower step of the same attempt is a regression: %v", found)
	}
	if _, found = Enter(ledger, entry(4, 3)); found.Regressed {
		t.Errorf("another attempt began again from an older one: %v", found)
	}
}

func TestSenselessPoliciesAreRefusedWithASentence(t *testing.T) {
	batch := func(r *apiv1.RecoveryPolicy, c *apiv1.CheckpointOptions) *apiv1.JobSpec {
		return &apiv1.JobSpec{Kind: apiv1.JobKind_JOB_KIND_BATCH, Recovery: r, Checkpoint: c}
	}
	rules := func(r ...*apiv1.RecoveryRule) *apiv1.JobSpec { return batch(&apiv1.RecoveryPolicy{Rules: r}, nil) }
	launch := apiv1.FailureClass_FAILURE_CLASS_LAUNCH
	for want, spec := range map[string]*apiv1.JobSpec{
		"the other classes have their own":    rules(&apiv1.RecoveryRule{Failure: launch}),
		"two rules for failed hardware":       rules(&apiv1.RecoveryRule{Failure: hardware}, &apiv1.RecoveryRule{Failure: hardware}),
		"not charged with preemptions":        rules(&apiv1.RecoveryRule{Failure: preemption, Tries: 1}),
		"one excludes the other":              batch(&apiv1.RecoveryPolicy{Spares: 1, SparePercent: 1}, nil),
		"at most 1000 spare nodes":            batch(&apiv1.RecoveryPolicy{SparePercent: 101}, nil),
		"must be 10 to 604800 s, not 9":       batch(&apiv1.RecoveryPolicy{Hang: &apiv1.HangDetection{TimeoutS: 9}}, nil),
		"whose changes are progress is":       batch(&apiv1.RecoveryPolicy{Hang: &apiv1.HangDetection{File: "log"}}, nil),
		"in at most 8 directories, not 9":     batch(nil, &apiv1.CheckpointOptions{Directories: make([]string, 9)}),
		"directory of checkpoints is \"c\"":   batch(nil, &apiv1.CheckpointOptions{Directories: []string{"c"}}),
		"every 5 to 86400 s, not every 1":     batch(nil, &apiv1.CheckpointOptions{ScanIntervalS: 1}),
		"at most 64 checkpoints can be kept":  batch(nil, &apiv1.CheckpointOptions{Keep: 65}),
		"65 resume arguments":                 batch(nil, &apiv1.CheckpointOptions{ResumeArgs: make([]string, 65)}),
		"no program to restart":               {Kind: apiv1.JobKind_JOB_KIND_ALLOCATION, Recovery: &apiv1.RecoveryPolicy{Rules: []*apiv1.RecoveryRule{{Failure: hardware, Action: apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE}}}},
		"no program to which arguments could": {Kind: apiv1.JobKind_JOB_KIND_ALLOCATION, Checkpoint: &apiv1.CheckpointOptions{ResumeArgs: []string{"--resume"}}},
	} {
		if got := CheckSpec(spec).GetSentence(); !strings.Contains(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
	}
	good := batch(&apiv1.RecoveryPolicy{Rules: []*apiv1.RecoveryRule{{Failure: userCode, Action: actionInPlace, Tries: 3}}, Spares: 2, Hang: &apiv1.HangDetection{}},
		&apiv1.CheckpointOptions{Directories: []string{"/ckpt/%j"}, Keep: 3, ResumeArgs: []string{"--resume", "{path}"}})
	if refusal := CheckSpec(good); refusal != nil {
		t.Errorf("a good policy: %v", refusal)
	}
	for want, s := range map[string]*apiv1.Settings{
		"keep_nodes_s is 90000":     {KeepNodesS: 90_000},
		"lemon_faults is 17":        {LemonFaults: 17},
		"power_fence is \"off.sh\"": {PowerFence: "off.sh"},
		"two rules":                 {Recovery: []*apiv1.RecoveryRule{{Failure: hang}, {Failure: hang}}},
	} {
		if got := CheckSettings(state.Defaults(s)).GetSentence(); !strings.Contains(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
	}
	if refusal := CheckSettings(state.Defaults(nil)); refusal != nil {
		t.Errorf("the defaults: %v", refusal)
	}
}
