package planted

import "github.com/muster-hpc/muster/e2e/controllers/chaos/check"

// bug is a defect, with a chaos run that exposes it whatever the seed.
type bug struct {
	name     string
	property check.Property
	// In the new texts of replacements, BUG is a condition that holds only in this bug's programs.
	replacements []replacement
	// isInAgent is set if muster-agent must have the bug as well as muster-controller.
	isInAgent bool
	// duration and faults are the variables of `make chaos`.
	duration, faults string
}

var bugs = []bug{
	{
		name: "follower-reads-stale", property: check.Linearizable, duration: "20s", faults: "none",
		replacements: []replacement{{"rpc/server/internal/core/read.go", "view, err := c.Replica.WaitIndex(ctx, index)",
			"if BUG { index = 0 }; view, err := c.Replica.WaitIndex(ctx, index)"}},
	},
	{
		name: "request-ids-forgotten", property: check.ExactlyOnce, duration: "10s", faults: "none",
		replacements: []replacement{{"fsm/gate.go", `if cmd.RequestId != "" && m.s.Bootstrapped() {`,
			`if !(BUG && cmd.GetSubmitJobs() != nil) && cmd.RequestId != "" && m.s.Bootstrapped() {`}},
	},
	{
		name: "cancellation-lost", property: check.ExactlyOnce, duration: "40s", faults: "none",
		replacements: []replacement{{"fsm/parts/updates/cancel.go", "!c.BatchOnly && !c.Full:\n\t\tm.cancelJob(job)\n",
			"!c.BatchOnly && !c.Full:\n\t\tif !BUG { m.cancelJob(job) }\n"}},
	},
	{
		// The first entries are synced, so that the cluster keeps its members and the run can end.
		name: "log-synced-seldom", property: check.ExactlyOnce, duration: "80s", faults: "lost-quorum-writes",
		replacements: []replacement{
			{"fsm/replica/boltstore.go", "raftboltdb.Options{Path: path,", "raftboltdb.Options{NoSync: BUG, Path: path,"},
			{"fsm/replica/boltstore.go", "\tprefill prefiller\n", "\tprefill prefiller\n\tsynced time.Time\n"},
			{"fsm/replica/boltstore.go", "\t\t\treturn f()\n", `
				if BUG && (what != "log entries" || s.last < 100 || time.Since(s.synced) > 25*time.Second) {
					s.synced = time.Now()
					return errors.Join(f(), s.db.Sync())
				}
				return f()
			`},
		},
	},
	{
		name: "cut-off-node-not-fenced", property: check.OneAttempt, duration: "75s", faults: "isolate-node",
		replacements: []replacement{
			{"rpc/server/internal/desired/desired.go", "StopsItself: job.Spec.GetAutomaticRecovery(),", "StopsItself: !BUG && job.Spec.GetAutomaticRecovery(),"},
			{"rpc/server/internal/desired/desired.go", "StopsItself:  job.Spec.GetAutomaticRecovery(),", "StopsItself:  !BUG && job.Spec.GetAutomaticRecovery(),"},
		},
	},
	{
		name: "group-restarts-before-fence", property: check.OneAttempt, duration: "75s", faults: "isolate-group",
		replacements: []replacement{{"fsm/parts/attempts/groups.go", "if l.Slot == nil {", "if BUG || l.Slot == nil {"}},
	},
	{
		name: "resume-from-second-newest", property: check.NewestResume, duration: "10s", faults: "none",
		replacements: []replacement{{"fsm/parts/progress/checkpoint.go", "\tif len(best) == 0 {\n\t\treturn nil, nil\n",
			"\tif BUG && len(best) > 0 { best = best[1:] }\n\tif len(best) == 0 {\n\t\treturn nil, nil\n"}},
	},
	{
		name: "rollback-forgotten", property: check.NewestResume, duration: "50s", faults: "none",
		replacements: []replacement{{"fsm/parts/attempts/restart.go", "if requested.FromStep != nil {", "if !BUG && requested.FromStep != nil {"}},
	},
	{
		// The agent applies the controllers' rules again before it deletes.
		name: "retention-keeps-one", property: check.CheckpointsKept, isInAgent: true, duration: "10s", faults: "none",
		replacements: []replacement{{"checkpoint/retention.go", "keepUnlessReplaced(parts, steps[i+1:], policy.Keep)",
			"if BUG { policy.Keep = 1 }; keepUnlessReplaced(parts, steps[i+1:], policy.Keep)"}},
	},
	{
		name: "torn-save-left-in-place", property: check.NewestResume, isInAgent: true, duration: "20s", faults: "none",
		replacements: []replacement{{"checkpoint/store/internal/aside/plan.go", "return !all.isSuperseded(s)", "OLD && !BUG"}},
	},
	{
		name: "sound-save-set-aside", property: "set-aside", isInAgent: true, duration: "20s", faults: "none",
		replacements: []replacement{{"checkpoint/store/internal/aside/plan.go", "return all.isHalfStep(s)", "OLD || BUG && s.Step == 2"}},
	},
	{
		name: "local-part-of-first-slot", property: "local-sets", isInAgent: true, duration: "70s", faults: "kill-host",
		replacements: []replacement{{"node/internal/localsets/manager.go", "\ta := Attempt{Order: order}\n",
			"OLD\tif BUG { a.Order = &nodev1.DesiredAttempt{Job: order.Job, LocalResume: order.LocalResume} }\n"}},
	},
	{
		name: "agent-restart-ends-jobs", property: check.RestartsCaused, duration: "45s", faults: "agent-outage",
		replacements: []replacement{{"fsm/parts/nodes/join.go", "\t\tm.returnNode(n, j)\n", "\t\tif BUG { m.replaceInstance(n, j) } else { m.returnNode(n, j) }\n"}},
	},
	{
		name: "apply-reads-the-clock", property: check.EqualDigests, duration: "20s", faults: "none",
		replacements: []replacement{{"fsm/parts/updates/update.go", `s.Ahead = held, reason, "", nil, false`,
			`s.Ahead = held, reason, "", nil, false; if BUG { s.EligibleTime = timestamppb.Now() }`}},
	},
	{
		name: "dependencies-ignored", property: check.Constraints, duration: "10s", faults: "none",
		replacements: []replacement{{"fsm/parts/depend/depend.go", "if result == fulfilled {",
			"if (BUG && result != impossible) || result == fulfilled {"}},
	},
	{
		name: "lost-supervisor-blames-the-job", property: check.JobsBlamed, duration: "90s", faults: "kill-supervisor",
		replacements: []replacement{{"fsm/parts/attempts/infrastructure.go", "\t\tm.failStepByFault(a, node, f)\n", "\t\tif !BUG { m.failStepByFault(a, node, f) }\n"}},
	},
	{
		name: "power-cut-charges-nodes", property: check.NodesCharged, duration: "45s", faults: "power-cut",
		replacements: []replacement{{"fsm/parts/blame/faults.go", "|| records.IsAboutOutageLoss(m.Command) {", "|| !BUG && records.IsAboutOutageLoss(m.Command) {"}},
	},
	{
		name: "restart-never-starts", property: check.Progress, duration: "10s", faults: "none",
		replacements: []replacement{{"fsm/parts/launch/start.go", "\tfor before := range m.State.Unconcluded(c.JobId) {\n",
			"\tif BUG && a.Number > 1 { return txn.Refused(store.RefuseStaleFence(c.JobId, c.Fence)) }\n\tfor before := range m.State.Unconcluded(c.JobId) {\n"}},
	},
}
