package notify

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobmail"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// This file keeps the messages that wait for the mail program; mail_events.go decides which there are. Neither needs a check of
// the feature level: below level.Mail no job has mail types.

const (
	// maxMail bounds the waiting messages, which are memory on every controller: about 5 MB, and 100 MB with the longest texts.
	maxMail = 10_000
	// MaxUserMail keeps one user's array from filling the queue. It holds BEGIN and END of 1,000 elements.
	MaxUserMail = 2_000
	// maxMailDomainBytes is the longest name in the DNS.
	maxMailDomainBytes = 253
)

// CheckMailSettings checks mail_program and mail_domain.
func CheckMailSettings(s *apiv1.Settings) *apiv1.ErrorDetail {
	program, domain := s.GetMailProgram(), s.GetMailDomain()
	if program != "" && (!path.IsAbs(program) || len(program) > bounds.MaxPathBytes || strings.ContainsRune(program, 0)) {
		return txn.Refuse("CONFIGURATION_INVALID", "settings.mail_program", "mail_program must be an absolute path, such as /usr/bin/mail")
	}
	if domain != "" && (!jobmail.IsDomain(domain) || len(domain) > maxMailDomainBytes) {
		return txn.Refuse("CONFIGURATION_INVALID", "settings.mail_domain", "mail_domain must be a domain name without @, such as example.org")
	}
	return nil
}

// CheckMail checks the mail types and recipient of a job.
func CheckMail(spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	for i, t := range spec.MailTypes {
		isKnown := t > apiv1.MailType_MAIL_TYPE_UNSPECIFIED && t <= apiv1.MailType_MAIL_TYPE_ARRAY_TASKS
		if !isKnown || slices.Contains(spec.MailTypes[:i], t) {
			return txn.Refuse("SPEC_INVALID", "mail_types", "mail type %d is unknown or repeated; list each type once", int32(t))
		}
	}
	return bounds.CheckText("mail_user", spec.MailUser, jobmail.MaxRecipientBytes)
}

// MailWarnings says why a job will not get the mail that it asks for. Scripts often have a placeholder for the address, and they
// must still run.
func MailWarnings(v *state.View, spec *apiv1.JobSpec) []string {
	switch {
	case len(spec.MailTypes) == 0:
		return nil
	case v.Settings().GetMailProgram() == "":
		return []string{"no mail is sent: this cluster has no mail_program; ask an operator, or use sbatch --wait"}
	case spec.MailUser != "" && !jobmail.IsRecipient(spec.MailUser):
		return []string{"no mail is sent: --mail-user is not a list of addresses or login names, separated by commas"}
	}
	return nil
}

// queueMail stores a message, or counts it as dropped. array is nil unless the message is about a whole array.
func queueMail(tx txn.Tx, t apiv1.MailType, job *apiv1.Job, ran *apiv1.Attempt, array *logv1.ArrayMail) {
	recipient := cmp.Or(job.Spec.MailUser, job.Owner.User)
	if tx.State.Settings().GetMailProgram() == "" || !jobmail.IsRecipient(recipient) {
		return
	}
	queue, uid := copyMailQueue(tx.View()), job.Owner.Uid
	defer putMailQueue(tx, queue)
	if isMailQueueFull(queue, uid) && keepsFinalFirst(tx.View()) && slices.Contains(finalMail, t) {
		evictMail(tx, queue, uid)
	}
	if isMailQueueFull(queue, uid) {
		dropMail(tx, queue, t, job)
		return
	}
	queue.LastSequence++
	countMail(queue, uid, +1)
	message := &logv1.Mail{Type: t, Time: tx.Now(), Job: jobForMail(job, recipient), RunTimeS: runTimeS(tx.View(), ran), Array: array}
	if isForewarning := t == mailTimeLimit && ran != nil && ran.EndTime == nil; isForewarning {
		message.Job.Status.EndWarning = job.Status.EndWarning
	}
	tx.State.PutEntry(&logv1.Entry{Key: state.MailKey(uid, queue.LastSequence), Revision: tx.Revision, Item: &logv1.Entry_Mail{Mail: message}})
}

// runTimeS returns how long an attempt, which may be nil, has run.
func runTimeS(v *state.View, a *apiv1.Attempt) uint32 {
	if a.GetStartTime() == nil {
		return 0
	}
	until := cmp.Or(a.EndTime, v.Now())
	return uint32(max(0, suspension.Ran(a, until.AsTime()).Milliseconds()/1000))
}

func jobForMail(job *apiv1.Job, recipient string) *apiv1.Job {
	spec, s := job.Spec, job.Status
	var intervention *apiv1.Intervention
	if s.Intervention != nil {
		intervention = &apiv1.Intervention{Kind: s.Intervention.Kind, Message: ShortenText(s.Intervention.Message)}
	}
	return &apiv1.Job{
		Id: job.Id, Owner: job.Owner,
		Spec: &apiv1.JobSpec{
			Name: spec.Name, Kind: spec.Kind, Account: spec.Account, Qos: spec.Qos, Comment: spec.Comment, MailUser: recipient,
			WorkDir: omitLongList(spec.WorkDir), StdinPath: omitLongList(spec.StdinPath),
			StdoutPath: omitLongList(spec.StdoutPath), StderrPath: omitLongList(spec.StderrPath),
		},
		Status: &apiv1.JobStatus{
			State: s.State, SubmitTime: s.SubmitTime, Partition: s.Partition, NodeList: omitLongList(s.NodeList), Restarts: s.Restarts,
			ExitCode: s.ExitCode, ExitSignal: s.ExitSignal, DerivedExitCode: s.DerivedExitCode, DerivedExitSignal: s.DerivedExitSignal,
			ArrayJobId: s.ArrayJobId, ArrayIndexes: omitLongList(s.ArrayIndexes), Intervention: intervention,
		},
	}
}

// ReportMail removes the messages that the leader is done with, and queues mail about time limits. A repeated report changes nothing.
func ReportMail(tx txn.Tx, c *logv1.ReportMail) *logv1.Result {
	for _, key := range c.Sent {
		removeMail(tx, key, false)
	}
	for _, key := range c.Abandoned {
		removeMail(tx, key, true)
	}
	for _, timer := range c.Elapsed {
		advanceMailTimer(tx, timer)
	}
	return &logv1.Result{}
}

func removeMail(tx txn.Tx, key string, abandoned bool) {
	message := tx.State.Entry(key).GetMail()
	if message == nil {
		return
	}
	tx.State.RemoveEntry(key)
	queue := copyMailQueue(tx.View())
	countMail(queue, message.Job.Owner.Uid, -1)
	if abandoned {
		nameLostMail(tx, queue, message.Type, message.Job)
		queue.Abandoned++
		queue.AbandonTime = tx.Now()
	}
	putMailQueue(tx, queue)
}

func isMailQueueFull(queue *logv1.MailQueue, uid uint32) bool {
	total := uint32(0)
	for _, backlog := range queue.Backlogs {
		if backlog.Uid == uid && backlog.Messages >= MaxUserMail {
			return true
		}
		total += backlog.Messages
	}
	return total >= maxMail
}

// countMail changes a user's count in a queue that copyMailQueue returned.
func countMail(queue *logv1.MailQueue, uid uint32, change int) {
	at, found := slices.BinarySearchFunc(queue.Backlogs, uid, func(b *logv1.MailBacklog, uid uint32) int { return cmp.Compare(b.Uid, uid) })
	messages := change
	if found {
		messages += int(queue.Backlogs[at].Messages)
		queue.Backlogs = slices.Delete(queue.Backlogs, at, at+1)
	}
	if messages > 0 {
		queue.Backlogs = slices.Insert(queue.Backlogs, at, &logv1.MailBacklog{Uid: uid, Messages: uint32(messages)})
	}
}

func copyMailQueue(v *state.View) *logv1.MailQueue {
	old := v.MailQueue()
	return &logv1.MailQueue{
		LastSequence: old.GetLastSequence(), Backlogs: slices.Clone(old.GetBacklogs()), Lost: old.GetLost(),
		Dropped: old.GetDropped(), DropTime: old.GetDropTime(), Abandoned: old.GetAbandoned(), AbandonTime: old.GetAbandonTime(),
	}
}

func putMailQueue(tx txn.Tx, queue *logv1.MailQueue) {
	tx.State.PutEntry(&logv1.Entry{Key: state.MailQueueKey(), Revision: tx.Revision, Item: &logv1.Entry_MailQueue{MailQueue: queue}})
}
