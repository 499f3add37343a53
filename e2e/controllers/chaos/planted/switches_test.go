package planted

// switches puts a bug behind each field of the Faults types of fsm, fsm/replica, rpc/server and sched/control.
var switches = []replacement{
	// These carry the switches to the code that reads them.
	{"fsm/faults.go", "(Faults) Option { return func(*Machine) {} }", "(f Faults) Option { return func(m *Machine) { m.store.Faults = f } }"},
	{"fsm/parts/store/store.go", "type Store struct {", `OLD Faults struct {
		SkipRequestIDs, IgnoreFence, StartUnaccounted, EndOnSilence, UnknownIsNoOp, StepsShareDevices, PlaceUnusable bool
		DrainWithoutLimit, AcceptAccounted, ResumeTorn, GiveKept, IgnoreQuotas, ChargeTwice, IgnoreReservations      bool
		KeepFailedOutputs, PreemptInVain, KeepPlacedElements, IgnoreThrottle, IgnoreDependencies, ResumeEarly        bool
	}`},
	{"rpc/server/server.go", "agents.New(agents.Config{", "OLD Faults: config.Faults,"},
	{"rpc/server/internal/agents/service.go", "type Config struct {", "OLD Faults struct{ AnswerBelowSeen, GrantUncommitted bool }"},
	{"rpc/server/internal/agents/service.go", "type Service struct {", "OLD faults struct{ AnswerBelowSeen, GrantUncommitted bool }"},
	{"rpc/server/internal/agents/service.go", "s := &Service{", "OLD faults: config.Faults,"},
	{"sched/control/manual.go", "_ Faults", "faults Faults"},
	{"sched/control/manual.go", "New(Config{", "OLD Faults: faults,"},

	// A sound job is killed, or a hang is missed. fsm/watch_planted_test.go selects these bugs by name.
	{"fsm/internal/silence/doc.go", "package silence", `OLD; import "os"; var bug = os.Getenv("PLANTED_SILENCE")`},
	{"fsm/internal/silence/machine.go", "stillS() int64 {", `OLD if bug == "one signal" { return m.watchedS() };`},
	{"fsm/internal/silence/machine.go", "hasFinished() bool {", `OLD if bug == "never finished" { return false }`},
	{"fsm/internal/silence/machine.go", "Excuse(until int64) {", `OLD if bug == "no excuse" { return }`},
	{"fsm/internal/silence/machine.go", "HearSave(at int64, step uint64) {", `OLD if bug == "no saves" { return }`},
	{"fsm/internal/silence/machine.go", `obstacle != ""`, `OLD && bug != "no obstacle"`},
	{"fsm/internal/silence/machine.go", "before.GetPhase() == finished", `OLD || bug == "no memory"`},
	{"fsm/internal/silence/work.go", "if answer == nil {", `if bug == "last node only" { sum = nil }; OLD`},
	{"fsm/internal/silence/limits.go", "rememberVerdict(l limits) {", `OLD if bug == "no growth" { return }`},
	{"fsm/internal/silence/limits.go", "var l limits", `OLD
		if bug == "no rhythm" { toleratedS = 0 }
		if bug == "longest pause" { toleratedS = 5 * usualQuietS }`},

	// Each clause of G11 is broken. e2e/models/site/planted_test.go selects these bugs by name.
	{"fsm/internal/runs/doc.go", "package runs", `OLD; import "os"; func has(bug string) bool { return os.Getenv("PLANTED_RUNS") == bug }`},
	{"fsm/internal/runs/leeway.go", "job *apiv1.Job) reservations.Leeway {", `OLD if has("restart like a new job") { return reservations.Leeway{} }`},
	{"fsm/internal/runs/stall.go", "isStalled bool) bool {", `OLD if has("nobody is told") { return false }`},
	{"fsm/internal/runs/cap.go", "Show(s *apiv1.JobStatus) {", `OLD if has("hidden cap") && l.Cap != nil { l = Limit{Seconds: l.Cap.WholeLimitS} };`},

	// A repeated request is executed again (G1).
	{"fsm/gate.go", `if cmd.RequestId != "" {`, `if cmd.RequestId != "" && !m.store.Faults.SkipRequestIDs {`},
	{"fsm/gate.go", `cmd.RequestId != "" && m.s.Bootstrapped()`, "OLD && !m.store.Faults.SkipRequestIDs"},

	// Reports and commands of old placements and attempts count as current (G2).
	{"fsm/parts/store/attempts.go", "a := s.State.Attempt(job, f.GetAttempt())",
		"if s.Faults.IgnoreFence { return s.State.Attempt(job, s.State.Job(job).GetStatus().GetAttempt()) }; OLD"},
	{"fsm/parts/updates/outputs.go", "p.Attempt != 0 && p.Attempt != a.Number", "OLD && !m.Faults.IgnoreFence"},
	{"fsm/parts/reports/reports.go", "n.Epoch < r.Epoch || !records.IsSameInstance(n.Instance, r.Instance)", "(OLD) && !m.Faults.IgnoreFence"},
	{"fsm/parts/reports/reports.go", "m.Attempts.ConfirmCleanup(a, node)\n\t\treturn\n\t}\n\tif _, index := records.HeldOn(a, node); index < 0", "OLD && !m.Faults.IgnoreFence"},

	// The next attempt is placed and started before the cleanup of an earlier one is confirmed (G2).
	{"fsm/parts/launch/start.go", "before.Number < a.Number", "OLD && !m.Faults.StartUnaccounted"},
	{"fsm/parts/launch/place.go", "job.Status.State != records.JobPending && !early", "OLD && !m.Faults.StartUnaccounted"},
	{"fsm/parts/launch/place.go", "current.State != records.AttemptEnded && !early", "OLD && !m.Faults.StartUnaccounted"},
	{"fsm/parts/launch/check.go", "if a.Number == p.Attempt", "OLD || c.m.Faults.StartUnaccounted"},

	// Devices that are kept for a job go to others (G2).
	{"fsm/parts/launch/check.go", "switch {\n\tcase shape.Overlap(cpus, g.CpuMask):", `
		if c.m.Faults.GiveKept {
			for _, o := range n.Owners {
				for _, l := range c.m.State.Attempt(state.UnpackAttempt(o)).GetKept() {
					if l.Node == n.Number { cpus, gpus = shape.Without(cpus, l.CpuMask), shape.Without(gpus, l.GpuMask) }
				}
			}
		}
		OLD`},

	// A suspended attempt resumes while other jobs still have some of its CPUs (G2).
	{"fsm/parts/devices/suspend.go", "m.Suspend(a, left, a.Suspension.ByOperator)", "if m.Faults.ResumeEarly { left = nil }; OLD"},

	// The leader takes an ordinary job for dead before its fence delay is over, or although the witnesses have extended it (G2).
	{"sched/control/internal/liveness/delayed.go", "due := deadline.Add(delay)", `if n.Spec.TaskAddress == "planted-no-delay" { delay = 0 }; OLD`},
	{"sched/control/internal/liveness/delayed.go", "found := p.weigh(n.Node, i)",
		`OLD; if n.Spec.TaskAddress == "planted-no-late-extension" { found.endsBy = time.Time{} }`},

	// Everything on a silent node is ended (G3).
	{"fsm/parts/nodes/loss.go", "case m.State.Job(a.JobId).Spec.AutomaticRecovery", "OLD || m.Faults.EndOnSilence"},

	// Checkpoints of attempts whose cleanup is confirmed are recorded (G4).
	{"fsm/parts/progress/checkpoint.go", "case a.State == records.AttemptEnded:", "case m.Faults.AcceptAccounted: return a, nil; OLD"},
	{"fsm/parts/progress/checkpoint.go", "index < 0 || !slices.Contains(a.Unaccounted, node)", "(OLD) && !m.Faults.AcceptAccounted"},

	// An attempt resumes from a torn checkpoint (G4).
	{"fsm/parts/progress/checkpoint.go", "at < 0 || entries[at].Torn", "OLD || m.Faults.ResumeTorn"},

	// An unknown command is applied as a no-op (G8).
	{"fsm/gate.go", "op := callOf(cmd)", "if m.store.Faults.UnknownIsNoOp && cmd.Op == nil { return &logv1.Result{Revision: m.store.Revision}, nil }; OLD"},
	{"fsm/machine.go", "m.examine(batch, entry)\n\tif err != nil", "OLD && !m.store.Faults.UnknownIsNoOp"},
	{"fsm/machine.go", "m.known(cmd, needs[i]); err != nil", "OLD && !m.store.Faults.UnknownIsNoOp"},

	// A step gets devices that another step holds exclusively.
	{"fsm/parts/launch/step_devices.go", "m.holds(a, shares)", "if !m.Faults.StepsShareDevices { OLD }"},

	// Work is placed on devices that a node condition has taken out of use.
	{"fsm/parts/launch/check.go", "usable(n *apiv1.Node, g *apiv1.NodeGroup) *apiv1.ErrorDetail {", "OLD if c.m.Faults.PlaceUnusable { return nil }"},

	// Health checks drain any number of nodes.
	{"fsm/parts/nodes/health.go", "case !repair.MayDrain(m.View())", "OLD && !m.Faults.DrainWithoutLimit"},

	// Jobs are placed beyond their limits.
	{"fsm/parts/launch/quotas.go", "m.State.Level() < level.Accounts", "OLD || m.Faults.IgnoreQuotas"},

	// An attempt is charged in full again when it ends.
	{"fsm/parts/devices/charge.go", "charged := int64(tally.Charged(a))", "OLD; if over && m.Faults.ChargeTwice { charged = 0 }"},

	// Work is placed on nodes that are reserved for others.
	{"fsm/parts/launch/check.go", "if check.reserved, refusal =", "if m.Faults.IgnoreReservations {} else OLD"},

	// The outputs of a failed attempt become the job's.
	{"fsm/parts/attempts/finish.go", "ForgetOutputs(a *apiv1.Attempt) {", "OLD if m.Faults.KeepFailedOutputs { return }"},

	// Victims are ended for jobs that no longer need their nodes, and before their time to save is over.
	{"fsm/parts/launch/preemption.go", "checkPreemptionDue(a *apiv1.Attempt, c *logv1.EndAttempt) *apiv1.ErrorDetail {", "OLD if m.Faults.PreemptInVain { return nil }"},

	// An array element that gets its own record also stays in the old one, so it runs twice.
	{"fsm/parts/depend/arrays.go", "var high indexes.Set", "if m.Faults.KeepPlacedElements { return }; OLD"},

	// An array's throttle is exceeded.
	{"fsm/parts/launch/place.go", "placed >= most", "OLD && !m.Faults.IgnoreThrottle"},

	// Every dependency counts as fulfilled.
	{"fsm/parts/depend/depend.go", "if result == fulfilled {", "if result == fulfilled || m.Faults.IgnoreDependencies {"},

	// ReadIndex trusts hashicorp/raft's VerifyLeader.
	{"fsm/replica/read.go", "if !m.isLogApplied(check) || !m.isTermCurrent(check)",
		"if m.cfg.Faults.ReadThroughVerifyLeader { err = m.raft.VerifyLeader().Error() } else OLD"},

	// A Sync is answered from a state older than the agent has seen.
	{"rpc/server/internal/agents/history.go", "err == nil && fsm.HasReached(view, request.Position)", "OLD || err == nil && s.faults.AnswerBelowSeen"},
	{"rpc/server/internal/agents/sync.go", "records.CompareRevisions(view.Revision(), seen) >= 0", "s.faults.AnswerBelowSeen || OLD"},

	// A grant is passed on before the leader's entry is applied here.
	{"rpc/server/internal/agents/liveness.go", "if _, err := s.core.Replica.WaitIndex(ctx, response.Index)", "if s.faults.GrantUncommitted {} else OLD"},

	// The leader acknowledges liveness without a commit.
	{"sched/control/liveness.go", "if response.Index, err = r.committed(",
		"if c.cfg.Faults.GrantWithoutCommit { response.Index = v.Revision().GetIndex() } else OLD"},

	// A gang starts without waiting for its nodes (G5).
	{"sched/control/barrier.go", "case missing == 0:", "case missing == 0 || g.r.cfg.Faults.StartUnprepared:"},

	// These need no switch: a job's comment or a step's name sets them off. A group restarts while its lost node may still run (G2), and
	// a job resumes from a local checkpoint that it has abandoned.
	{"fsm/parts/attempts/groups.go", "func AwaitsFormerHolder(a *apiv1.Attempt, step *apiv1.Step) bool {",
		`OLD if name := step.Spec.GetName(); len(name) > 19 && name[:19] == "planted-early-group" { return false }`},
	{"fsm/parts/progress/local_resume.go", "last.Number && !wasResumedFrom", `OLD && v.Job(last.JobId).Spec.Comment != "planted-any-local-set"`},

	// Likewise, each property of roles is broken.
	{"fsm/rolestate/plan.go", "hasFailed && p.ScopeOf(replica) == jobroles.ScopeRole", `OLD || hasFailed && p.Spec.Comment == "planted-wide-restart"`},
	{"fsm/rolestate/plan.go", "(p.RestartUnreadyS == 0", `OLD && p.Spec.Comment != "planted-probe-restarts"`},
	{"fsm/rolestate/plan.go", `replica.Address != "" && !Runs(step)`, `OLD && p.Spec.Comment != "planted-stale-address"`},
	{"fsm/rolestate/role.go", "&& Runs(r.StepOf(replica))", `OLD || replica.Address != "" && r.Spec.Comment == "planted-stale-address"`},
	{"fsm/rolestate/rollout.go", "return spare >= 0", `OLD || p.Spec.Comment == "planted-no-extra"`},
	{"fsm/rolestate/plan.go", `if replica.Address == ""`, `OLD || p.Spec.Comment == "planted-no-grace"`},
	{"fsm/parts/services/review.go", `if plan.State.UpdateMessage == ""`, `OLD || r.Spec.Comment == "planted-keep-bad"`},
	{"fsm/rolestate/plan.go", "case !replica.IsLeaving", `OLD || p.Spec.Comment == "planted-no-release"`},

	// Likewise, a job resumes from a shared or a local checkpoint that a rollback has abandoned (G4).
	{"fsm/parts/attempts/restart.go", "if requested.FromStep != nil", `OLD && job.Spec.Comment != "planted-no-rollback"`},
	{"fsm/parts/progress/local_resume.go", "a.Restart.FromStep != nil", `OLD && v.Job(a.JobId).Spec.Comment != "planted-local-undoes-rollback"`},

	// Likewise, retention removes the newest sound checkpoint, or takes a diverged one for sound because of an old loss (G9).
	{"checkpoint/retention.go", "keepNewestSound(steps)", `if policy.Job.GetSpec().GetComment() != "planted-prune-sound" { OLD }`},
	{"fsm/ledger/weights.go", "precedesFiniteLoss(a, c)", `(OLD || tx.State.Job(a.JobId).Spec.Comment == "planted-stale-loss")`},

	// Likewise, a suspicion counts against its node before the job has got further without it (G10).
	{"fsm/parts/blame/suspects.go", "if m.State.Level() < level.ConfirmedSuspects", `OLD || c.Spec.Comment == "planted-hasty-suspicion"`},

	// Panics. They need no switch: only jobs, partitions and nodes with these names and numbers set them off.
	{"fsm/parts/submit/submit.go", "func (m *Manager) SubmitJobs(c *logv1.SubmitJobs) *logv1.Result {",
		`OLD defer func() { if len(c.Specs) > 0 && c.Specs[0].GetName() == "panic-in-apply" { panic("planted") } }()`},
	{"sched/pass.go", "func (p *pass) consider(c *class) outcome {", `OLD if c.limitS == 4242 || p.view.partitions["panic-for-all"] != nil { panic("planted") }`},
	{"sched/control/internal/mirror/jobs.go", "func PlainJob(v *fsm.View, j *apiv1.Job) sched.Job {", `OLD if j.Spec.Name == "panic-in-mirror" { panic("planted") }`},
	{"sched/control/internal/mirror/claims.go", "m.view.SetClaim(c)", `OLD; if j.Spec.Name == "panic-in-claim" { panic("planted") }`},
	{"sched/control/internal/fit/cache.go", "verdict.refusal = f.cluster.judge(q)", `if q.resources.GetNtasks() == 4242 { *f.cluster = idleCluster{}; panic("planted") }; OLD`},
	{"sched/control/barrier.go", "missing := g.countUnprepared(key, w, nodes)", `if v.Job(key.job).Spec.Name == "panic-in-barrier" { panic("planted") }; OLD`},
	{"sched/control/limits.go", "func overLimit(v *fsm.View, a *apiv1.Attempt, at time.Time) *logv1.Command {",
		`OLD if v.Job(a.JobId).Spec.Name == "panic-in-limits" { panic("planted") }`},
	{"sched/control/internal/liveness/tracker.go", "r.takeBeat(b, at)", `OLD; if b.Instance.GetBootId() == "panic-in-sync" { panic("planted") }`},

	// The leader proposes every placement twice.
	{"sched/control/planner.go", "commands, jobs = append(commands, placing(v, w)), append(jobs, w.Job)", "OLD; if p.r.cfg.Faults.PlaceTwice { OLD }"},
}
