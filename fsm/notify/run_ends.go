package notify

import (
	"github.com/muster-hpc/muster/fsm/internal/txn"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const eventJobEndingSoon = "job.ending_soon"

// RunEndsSoon tells of a running job's new EndWarning. Mail goes to an owner who wants to hear of a failure or of the time limit.
func RunEndsSoon(tx txn.Tx, job *apiv1.Job, a *apiv1.Attempt) {
	emitWithMessage(tx, eventJobEndingSoon, job, job.Status.EndWarning.Message)
	if wantsMail(job, mailFail) || wantsMail(job, mailTimeLimit) {
		queueMail(tx, apiv1.MailType_MAIL_TYPE_TIME_LIMIT, job, a, nil)
	}
}
