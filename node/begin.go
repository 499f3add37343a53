package node

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/mpi"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/proto/policy"
)

// startOf is what a step's supervisor is told at the start: everything that nobody knew when the step was prepared.
func startOf(action Action) *supervisorv1.Start {
	order, step := action.Order, action.StepOrder
	start := &supervisorv1.Start{Env: environ.Late(order, step), PmiRoot: mpi.RootAddress(step)}
	if !jobsProgram(order, step) {
		return start
	}
	start.Args = resumeArgs(order)
	if order.GetFence().GetAttempt() > 1 && step.GetNodeIndex() == 0 {
		start.Lines = []string{beginsAgain(order)}
	}
	return start
}

// jobsProgram reports whether a step runs what was submitted: the batch script, or the program of a job without one.
func jobsProgram(order *nodev1.DesiredAttempt, step *nodev1.DesiredStep) bool {
	id := step.GetStep().GetId()
	return id == environ.BatchStep || id == 0 && order.GetJob().GetSpec().GetKind() == apiv1.JobKind_JOB_KIND_RUN
}

// resumeArgs are the arguments that the job wants when there is something to resume from.
func resumeArgs(order *nodev1.DesiredAttempt) []string {
	from := order.GetResume()
	if from == nil {
		return nil
	}
	fill := strings.NewReplacer("{path}", from.GetPath(), "{step}", strconv.FormatUint(from.GetStep(), 10))
	var args []string
	for _, arg := range order.GetJob().GetSpec().GetCheckpoint().GetResumeArgs() {
		args = append(args, fill.Replace(arg))
	}
	return args
}

// beginning is how the line begins that beginsAgain returns.
func beginning(order *nodev1.DesiredAttempt) string {
	return fmt.Sprintf("muster: attempt %d of job %d begins on ", order.GetFence().GetAttempt(), order.GetJob().GetId())
}

// beginsAgain is the line between the output of two attempts.
func beginsAgain(order *nodev1.DesiredAttempt) string {
	n := order.GetFence().GetAttempt()
	line := beginning(order) + order.GetNodeList()
	if why := environ.RestartReason(order); why != "" {
		line += fmt.Sprintf("; attempt %d ended: %s", n-1, why)
	}
	switch from := order.GetResume(); {
	case order.GetLocalResume() != nil:
		line += fmt.Sprintf("; it resumes from the local checkpoint of step %d", order.GetLocalResume().GetStep())
	case from.GetFound() && policy.Observes(order.GetJob().GetSpec()): // With --requeue, nothing would have looked for it.
	case from.GetFound():
		line += "; its newest complete checkpoint is " + describeCheckpoint(from)
	case from != nil:
		line += "; it resumes from " + describeCheckpoint(from)
	case len(order.GetJob().GetSpec().GetCheckpoint().GetDirectories()) > 0:
		line += "; there is no complete checkpoint to resume from"
	}
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f {
			return ' '
		}
		return r
	}, line)
}

// describeCheckpoint leaves out a step of 0, which stands for an unknown one.
func describeCheckpoint(p *apiv1.ResumePoint) string {
	if p.Step == 0 {
		return p.Path
	}
	return fmt.Sprintf("%s (step %d)", p.Path, p.Step)
}

// firstFailure tells the first task of a step that ended with an error by itself, and what it said last; nil if none did.
func (a *Agent) firstFailure(ctx context.Context, s *step) *apiv1.FailedTask {
	a.mu.Lock()
	first, exit := firstFailed(s.final)
	order, node, dir, files := s.record.GetOrder(), a.control.number, s.dir, s.record.GetFiles()
	a.mu.Unlock()
	if first == nil || dir == "" {
		return nil
	}
	failed := &apiv1.FailedTask{Rank: first.GetRank(), Node: node, Code: exit.GetCode(), Signal: exit.GetSignal()}
	if ns := first.GetUnixNs(); ns != 0 {
		failed.Time = timestamppb.New(time.Unix(0, ns).Add(clustertime.Offset()))
	}
	path, spool := "", rights.User{} // the agent's own
	from, most := int64(first.GetStderrOffset()), int64(maxLastWords+maxBeginning)
	for _, f := range files {
		if f.GetRank() == first.GetRank() {
			path = f.GetStderrPath()
		}
	}
	ctx, cancel := context.WithTimeout(ctx, lastWordsTimeout)
	defer cancel()
	var data []byte
	who, err := a.userOf(order.GetJob().GetOwner())
	switch {
	case path == "":
		data, err = spool.Tail(ctx, filepath.Join(dir, run.ErrFile(first.GetRank())), from, most)
	case err == nil:
		data, err = who.Tail(ctx, path, from, most)
	}
	if err != nil { // a device, or a file system that does not answer
		a.log.Debug("cannot read the last output of a task", "step", label(s.key, s.id), "err", err)
	}
	failed.LastLines = lastWords(ownWords(data, beginning(order)))
	return failed
}

// firstFailed is the first task that ended with an error by itself, and how. Supervisors of version 2 do not say which was the first: then it is
// known if it was the only one.
func firstFailed(final *supervisorv1.StepState) (*supervisorv1.FirstFailure, *apiv1.TaskExit) {
	first := final.GetFirstFailure()
	var found *apiv1.TaskExit
	for _, task := range final.GetTasks() {
		exit := task.GetExit()
		if exit.GetCode() == 0 && exit.GetSignal() == 0 || exit.GetEndedBySupervisor() {
			continue
		}
		switch {
		case first != nil && first.GetRank() == task.GetRank():
			return first, exit
		case first == nil && found != nil:
			return nil, nil
		}
		found = exit
	}
	if first != nil || found == nil {
		return nil, nil
	}
	return &supervisorv1.FirstFailure{Rank: found.GetFirstRank()}, found
}

// ownWords leaves out Muster's line at the beginning of the attempt, and what is before it, and returns as much of the rest as is told.
func ownWords(data []byte, beginning string) []byte {
	if i := bytes.LastIndex(data, []byte(beginning)); i >= 0 {
		_, data, _ = bytes.Cut(data[i:], []byte("\n"))
	}
	return data[max(0, len(data)-maxLastWords):]
}

// lastWords makes text of the end of a task's standard error: whole lines as far as there are any, valid, and without what a terminal would obey.
func lastWords(data []byte) string {
	text := string(data)
	if len(data) == maxLastWords {
		if _, rest, ok := strings.Cut(text, "\n"); ok && strings.TrimSpace(rest) != "" {
			text = rest
		}
	}
	text = strings.Map(func(r rune) rune {
		if r == utf8.RuneError || r < ' ' && r != '\n' && r != '\t' || r >= 0x7f && r < 0xa0 {
			return -1
		}
		return r
	}, text)
	return strings.TrimRight(text, "\n\t ")
}
