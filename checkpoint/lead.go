package checkpoint

import (
	"fmt"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// ShortLead says, in a sentence, that a job which is told of its end so long before can't save by then; empty if it can, or if nobody knows how
// long a save takes.
func ShortLead(g *apiv1.JobGoodput, lead time.Duration) string {
	save := time.Duration(g.GetSaveMs()) * time.Millisecond
	if save == 0 || lead >= save {
		return ""
	}
	return fmt.Sprintf("A save takes %s, and the job is notified %s before it is stopped.", spell(float64(save.Milliseconds())), spell(float64(lead.Milliseconds())))
}

// adviseLead says that the signal before the time limit comes too late to save.
func adviseLead(job *apiv1.Job, g *apiv1.JobGoodput) []string {
	w := job.GetSpec().GetWarnSignal()
	if w == nil || job.GetStatus().GetEndTime() != nil {
		return nil
	}
	short := ShortLead(g, time.Duration(w.LeadS)*time.Second)
	if short == "" {
		return nil
	}
	return []string{fmt.Sprintf("%s Give --signal a longer time: at least %d s.", short, 2*(g.GetSaveMs()/1000+1))}
}
