package mail

import (
	"cmp"
	"fmt"
	"github.com/muster-hpc/muster/proto/notation"
	"strconv"
	"strings"
	"unicode"

	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/filepattern"
	"github.com/muster-hpc/muster/proto/jobmail"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Sites' mail programs and users' filters parse the subject, so its form is Slurm's.

// eventName returns the event as the subject and SLURM_JOB_MAIL_TYPE have it.
func eventName(t apiv1.MailType) string {
	switch t {
	case apiv1.MailType_MAIL_TYPE_INVALID_DEPEND:
		return "Invalid dependency"
	case apiv1.MailType_MAIL_TYPE_BEGIN:
		return "Began"
	case apiv1.MailType_MAIL_TYPE_END:
		return "Ended"
	case apiv1.MailType_MAIL_TYPE_FAIL:
		return "Failed"
	case apiv1.MailType_MAIL_TYPE_REQUEUE:
		return "Requeued"
	case apiv1.MailType_MAIL_TYPE_TIME_LIMIT:
		return "Reached time limit"
	default:
		return fmt.Sprintf("Reached %d%% of time limit", jobmail.Percent(t))
	}
}

func isFinal(t apiv1.MailType) bool {
	return t == apiv1.MailType_MAIL_TYPE_END || t == apiv1.MailType_MAIL_TYPE_FAIL
}

func stateName(s apiv1.JobState) string { return notation.EnumName(s) }

func subject(m *logv1.Mail) string {
	job, status := m.Job, m.Job.Status
	event := fmt.Sprintf("Name=%s %s", withoutControls(job.Spec.Name), eventName(m.Type))
	if status.EndWarning != nil {
		return fmt.Sprintf("Slurm Job_id=%d Name=%s Ends soon, %s", job.Id, withoutControls(job.Spec.Name), withoutControls(status.EndWarning.Message))
	}
	if m.Array != nil {
		return fmt.Sprintf("Slurm Array Summary Job_id=%d_* (%d) %s%s", status.ArrayJobId, status.ArrayJobId, event, arrayOutcome(m))
	}
	switch {
	case m.Type == apiv1.MailType_MAIL_TYPE_BEGIN:
		event += ", Queued time " + queuedTime(m)
	case m.Type != apiv1.MailType_MAIL_TYPE_INVALID_DEPEND:
		event += ", Run time " + formatSeconds(int64(m.RunTimeS))
	}
	switch {
	case m.Type == apiv1.MailType_MAIL_TYPE_FAIL && status.Intervention != nil:
		event += ", " + withoutControls(status.Intervention.Message)
	case isFinal(m.Type):
		event += fmt.Sprintf(", %s, ExitCode %d", stateName(status.State), status.ExitCode)
	}
	if status.ArrayJobId != 0 {
		return fmt.Sprintf("Slurm Array Task Job_id=%d_%s (%d) %s", status.ArrayJobId, status.ArrayIndexes, job.Id, event)
	}
	return fmt.Sprintf("Slurm Job_id=%d %s", job.Id, event)
}

func arrayOutcome(m *logv1.Mail) string {
	if !isFinal(m.Type) {
		return ""
	}
	array, states := m.Array, "Mixed"
	if len(array.States) == 1 {
		states = stateName(array.States[0])
	}
	outcome := fmt.Sprintf(", %s, ExitCode [%d-%d]", states, array.MinExitCode, array.MaxExitCode)
	if array.MaxSignal != 0 {
		outcome = fmt.Sprintf(", %s, MaxSignal [%d]", states, array.MaxSignal)
	}
	if array.Requeued {
		outcome += ", with requeued tasks"
	}
	return outcome
}

// environment is a list of variables. It leaves out those without a value.
type environment []string

func (e *environment) set(name, value string) {
	if value != "" {
		*e = append(*e, name+"="+withoutControls(value))
	}
}

func (e *environment) setNumber(name string, value uint32) {
	e.set(name, strconv.FormatUint(uint64(value), 10))
}

func variables(m *logv1.Mail, cluster string) []string {
	job, spec, status := m.Job, m.Job.Spec, m.Job.Status
	var env environment
	env.set("SLURM_CLUSTER_NAME", cluster)
	env.setNumber("SLURM_JOB_ID", job.Id)
	env.setNumber("SLURM_JOBID", job.Id)
	env.set("SLURM_JOB_NAME", spec.Name)
	env.set("SLURM_JOB_USER", job.Owner.User)
	env.setNumber("SLURM_JOB_UID", job.Owner.Uid)
	env.setNumber("SLURM_JOB_GID", job.Owner.Gid)
	env.set("SLURM_JOB_ACCOUNT", spec.Account)
	env.set("SLURM_JOB_QOS", spec.Qos)
	env.set("SLURM_JOB_COMMENT", spec.Comment)
	env.set("SLURM_JOB_PARTITION", status.Partition)
	env.set("SLURM_JOB_NODELIST", status.NodeList)
	env.setNumber("SLURM_JOB_RESTART_COUNT", status.Restarts)
	env.set("SLURM_JOB_STATE", stateName(status.State))
	env.set("SLURM_JOB_MAIL_TYPE", eventName(m.Type))
	env.set("MUSTER_INTERVENTION", status.Intervention.GetMessage())
	env.set("SLURM_JOB_WORK_DIR", spec.WorkDir)
	if spec.Kind == apiv1.JobKind_JOB_KIND_BATCH {
		env.set("SLURM_JOB_STDIN", cmp.Or(spec.StdinPath, "/dev/null"))
		env.set("SLURM_JOB_STDOUT", filepattern.BatchOutput(job, spec.StdoutPath))
		env.set("SLURM_JOB_STDERR", filepattern.BatchOutput(job, cmp.Or(spec.StderrPath, spec.StdoutPath)))
	}
	if status.ArrayJobId != 0 {
		env.setNumber("SLURM_ARRAY_JOB_ID", status.ArrayJobId)
		env.set("SLURM_ARRAY_TASK_ID", status.ArrayIndexes)
	}
	switch {
	case m.Type == apiv1.MailType_MAIL_TYPE_BEGIN:
		env.set("SLURM_JOB_QUEUED_TIME", queuedTime(m))
	case m.Type != apiv1.MailType_MAIL_TYPE_INVALID_DEPEND:
		env.set("SLURM_JOB_RUN_TIME", formatSeconds(int64(m.RunTimeS)))
	}
	if state.Ended(status.State) {
		env.setExitCodes(m)
	}
	return notation.OmitLongLists(env)
}

func (e *environment) setExitCodes(m *logv1.Mail) {
	status := m.Job.Status
	e.setNumber("SLURM_JOB_EXIT_CODE", status.ExitCode<<8|status.ExitSignal) // as wait(2) encodes them
	e.set("SLURM_JOB_EXIT_CODE2", fmt.Sprintf("%d:%d", status.ExitCode, status.ExitSignal))
	e.setNumber("SLURM_JOB_DERIVED_EC", status.DerivedExitCode<<8|status.DerivedExitSignal)
	if m.Array == nil {
		e.setNumber("SLURM_JOB_EXIT_CODE_MAX", status.ExitCode)
		return
	}
	e.setNumber("SLURM_JOB_EXIT_CODE_MIN", m.Array.MinExitCode)
	e.setNumber("SLURM_JOB_EXIT_CODE_MAX", m.Array.MaxExitCode)
	e.setNumber("SLURM_JOB_TERM_SIGNAL_MAX", m.Array.MaxSignal)
}

func queuedTime(m *logv1.Mail) string {
	return formatSeconds(max(0, m.Time.GetSeconds()-m.Job.Status.SubmitTime.GetSeconds()))
}

func formatSeconds(s int64) string {
	clock := fmt.Sprintf("%02d:%02d:%02d", s/3600%24, s/60%60, s%60)
	if days := s / 86400; days > 0 {
		return fmt.Sprintf("%d-%s", days, clock)
	}
	return clock
}

// withoutControls keeps users' text on one line, so that it cannot add a header to a mail.
func withoutControls(text string) string {
	return strings.Map(func(c rune) rune {
		if unicode.In(c, unicode.Cc, unicode.Zl, unicode.Zp) {
			return ' '
		}
		return c
	}, text)
}
