package mail

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/proto/dropped"
	"github.com/muster-hpc/muster/proto/jobmail"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

const (
	// maxPrograms bounds the processes that mail adds to the leader's host.
	maxPrograms = 16
	// maxTimersPerReport keeps a report far below the size of a log entry.
	maxTimersPerReport = 1000
	// alarmFor keeps the alarm about lost mail long enough for an operator to see it.
	alarmFor = time.Hour
)

// timing has the waits of a delivery; tests shorten them.
type timing struct {
	// poll is how soon new mail and due timers are noticed. Polling spares a cluster without mail a wake-up for every commit.
	poll time.Duration
	// programTimeout ends a program that hangs.
	programTimeout time.Duration
	// retryAfter has the pause before each further try. Then a message is given up, because it holds up its user's other mail.
	retryAfter []time.Duration
}

var defaultTiming = timing{
	poll: 500 * time.Millisecond, programTimeout: time.Minute,
	retryAfter: []time.Duration{2 * time.Second, 10 * time.Second, time.Minute, 5 * time.Minute},
}

// Cluster is the leader's replicated state.
type Cluster interface {
	// View returns the newest state.
	View() *fsm.View
	// Report commits a report. When it returns nil, View shows the result.
	Report(context.Context, *logv1.ReportMail) error
}

type delivery struct {
	cluster Cluster
	log     *slog.Logger
	timing  timing
	// programs has one element for each running program.
	programs chan struct{}
}

// Deliver sends mail until ctx ends. It then kills the running programs, and waits for them.
func Deliver(ctx context.Context, cluster Cluster, log *slog.Logger) {
	deliver(ctx, cluster, log, defaultTiming)
}

func deliver(ctx context.Context, cluster Cluster, log *slog.Logger, t timing) {
	d := &delivery{cluster: cluster, log: log, timing: t, programs: make(chan struct{}, maxPrograms)}
	var senders sync.WaitGroup
	defer senders.Wait()
	hasSender, finished := map[uint32]bool{}, make(chan uint32)
	poll := time.NewTicker(t.poll)
	defer poll.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case uid := <-finished:
			delete(hasSender, uid)
			continue
		case <-poll.C:
		}
		wake.Supervise(ctx, "mail", d.reportDueTimers)
		for _, backlog := range cluster.View().MailQueue().GetBacklogs() {
			if hasSender[backlog.Uid] {
				continue
			}
			hasSender[backlog.Uid] = true
			senders.Go(func() {
				wake.Supervise(ctx, "mail", func(ctx context.Context) { d.sendAll(ctx, backlog.Uid) })
				select {
				case finished <- backlog.Uid:
				case <-ctx.Done():
				}
			})
		}
	}
}

// sendAll sends a user's messages until none is left. Until a report is committed nothing more is sent, which bounds what a
// deposed leader repeats.
func (d *delivery) sendAll(ctx context.Context, uid uint32) {
	for ctx.Err() == nil {
		entry := d.cluster.View().OldestMail(uid)
		if entry == nil {
			return
		}
		report := &logv1.ReportMail{Sent: []string{entry.Key}}
		if !d.sendWithRetries(ctx, entry.GetMail()) {
			report = &logv1.ReportMail{Abandoned: []string{entry.Key}}
		}
		for ctx.Err() == nil && d.cluster.Report(ctx, report) != nil {
			wake.Sleep(ctx, d.timing.poll)
		}
	}
}

func (d *delivery) sendWithRetries(ctx context.Context, message *logv1.Mail) (sent bool) {
	for try := 0; ; try++ {
		err := d.send(ctx, message)
		switch {
		case err == nil:
			return true
		case ctx.Err() != nil:
			return false
		case try == len(d.timing.retryAfter):
			d.log.Error("the mail program failed; giving the message up", "job", message.Job.Id, "error", err)
			return false
		}
		d.log.Warn("the mail program failed; retrying", "job", message.Job.Id, "error", err)
		wake.Sleep(ctx, d.timing.retryAfter[try])
	}
}

func (d *delivery) send(ctx context.Context, message *logv1.Mail) error {
	select {
	case d.programs <- struct{}{}:
		defer func() { <-d.programs }()
	case <-ctx.Done():
		return ctx.Err()
	}
	view := d.cluster.View()
	settings := view.Settings()
	if settings.GetMailProgram() == "" {
		return nil // The site has turned mail off since the message was queued.
	}
	arguments := []string{"-s", subject(message), jobmail.Qualify(message.Job.Spec.MailUser, settings.MailDomain)}
	return runProgram(ctx, settings.MailProgram, arguments, variables(message, view.Configuration().GetClusterName()), d.timing.programTimeout)
}

func (d *delivery) reportDueTimers(ctx context.Context) {
	due := dueTimers(d.cluster.View(), clustertime.Now())
	if len(due) == 0 {
		return
	}
	if err := d.cluster.Report(ctx, &logv1.ReportMail{Elapsed: due}); err != nil {
		d.log.Debug("mail about time limits could not be queued; retrying", "error", err)
	}
}

// dueTimers returns the timers of jobs that have passed a part of their time limit about which they want mail.
func dueTimers(view *fsm.View, now time.Time) []*logv1.MailTimer {
	var due []*logv1.MailTimer
	for entry := range view.Entries(state.EntryMailTimer) {
		timer := entry.GetMailTimer()
		attempt := view.Attempt(timer.JobId, timer.Attempt)
		if attempt.GetStartTime() == nil || attempt.TimeLimitS == fsm.Unlimited {
			continue
		}
		ran, onePercent := suspension.Ran(attempt, now), time.Duration(attempt.TimeLimitS)*time.Second/100
		reached := timer.Percent
		for _, t := range view.Job(timer.JobId).GetSpec().GetMailTypes() {
			if percent := jobmail.Percent(t); ran >= time.Duration(percent)*onePercent {
				reached = max(reached, percent)
			}
		}
		if reached > timer.Percent {
			due = append(due, &logv1.MailTimer{JobId: timer.JobId, Attempt: timer.Attempt, Percent: reached})
		}
		if len(due) == maxTimersPerReport {
			break
		}
	}
	return due
}

// Alarms describes mail that was lost recently. Every user can read alarms, so they name no recipient and no cause.
func Alarms(view *fsm.View, now time.Time) []string {
	queue := view.MailQueue()
	var alarms []string
	if at := queue.GetDropTime(); at != nil && now.Sub(at.AsTime()) < alarmFor {
		alarms = append(alarms, fmt.Sprintf("the mail queue overflowed, and %d messages have been dropped in total: check that mail_program keeps up", queue.Dropped))
	}
	if at := queue.GetAbandonTime(); at != nil && now.Sub(at.AsTime()) < alarmFor {
		alarms = append(alarms, fmt.Sprintf("mail_program failed, and %d messages have been given up in total: see the leader's log", queue.Abandoned))
	}
	if len(alarms) > 0 && len(queue.Lost) > 0 {
		alarms[len(alarms)-1] += "; lost: " + dropped.Describe(queue.Lost)
	}
	return alarms
}

// maxOutputBytes is how much of a failed program's output is logged.
const maxOutputBytes = 512

// runProgram runs the mail program with an empty body. After the timeout it kills the program's process group.
func runProgram(ctx context.Context, program string, arguments, variables []string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	cmd := subprocess.Command(ctx, program, arguments...)
	cmd.Dir = "/"
	cmd.Env = append(variables, "PATH="+subprocess.SystemPath, "LANG=C.UTF-8")
	output := subprocess.Head{Limit: maxOutputBytes}
	cmd.Stdout, cmd.Stderr = &output, &output
	switch err := subprocess.RunForStatus(cmd); {
	case err == nil:
		return nil
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fmt.Errorf("%s did not end within %s", program, timeout)
	default:
		return fmt.Errorf("%s: %w: %q", program, err, strings.TrimSpace(output.String()))
	}
}
