package control

import (
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/judge"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// judgeEvery is the time between two looks at the running attempts.
const judgeEvery = time.Second

// beginJudging begins the loop that judges trainings: at once where an attempt waits for that, and meanwhile where one has failed.
func (r *leaderTerm) beginJudging() step {
	var due time.Time
	type revisions struct{ attempt, ledger state.Rev }
	judged := map[uint64]revisions{}
	return func(v *fsm.View, at time.Time) (commands []*logv1.Command) {
		propose := func(a *apiv1.Attempt) {
			var verdict *logv1.JudgeAttempt
			if r.c.catch("verdicts", func() { verdict = judge.Attempt(v, a) }, "job", a.JobId) && a.AwaitsVerdict {
				verdict = judge.Abstain(v, a)
			}
			if verdict != nil {
				commands = append(commands, &logv1.Command{Op: &logv1.Command_JudgeAttempt{JudgeAttempt: verdict}})
			}
		}
		for a := range v.AwaitingVerdict() {
			propose(a)
		}
		if at.Before(due) {
			return commands
		}
		before := judged
		due, judged = at.Add(judgeEvery), map[uint64]revisions{}
		for a := range v.LiveAttempts() {
			if a.AwaitsVerdict || !judge.MayActEarly(v, a) {
				continue
			}
			key := state.PackAttempt(a.JobId, a.Number)
			judged[key] = revisions{state.RevOf(a.Revision), state.RevOf(v.LedgerRecord(a.JobId).GetRevision())}
			if judged[key] != before[key] {
				propose(a)
			}
		}
		return commands
	}
}
