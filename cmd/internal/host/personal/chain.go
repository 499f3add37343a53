package personal

import (
	"slices"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Scripts that were written for Slurm's time limits submit their own successors. Muster restarts such a script too,
// so this file keeps a chain from doubling. Queues are sorted by id.

// isSuccessor reports whether a job is a later link in the chain of the script's job, which may be nil.
func isSuccessor(script, job *apiv1.Job) bool {
	if script == nil || job.Id <= script.Id || job.Spec.Array != "" || job.Status.GetEvaluatedJobId() != 0 {
		return false
	}
	return job.Spec.ScriptBlob == script.Spec.ScriptBlob || job.Spec.Name == script.Spec.Name
}

// findChain returns the script's job, which may be nil, its successors, and the jobs that wait for one of them.
func findChain(script *apiv1.Job, queue []*apiv1.Job) []uint32 {
	if script == nil {
		return nil
	}
	ids := []uint32{script.Id}
	for _, job := range queue {
		if isSuccessor(script, job) || dependsOn(job, ids...) {
			ids = append(ids, job.Id)
		}
	}
	return ids
}

func dependsOn(job *apiv1.Job, ids ...uint32) bool {
	isNamed := func(d *apiv1.Dependency) bool { return slices.Contains(ids, d.JobId) }
	return job.Status.Dependency != "" && slices.ContainsFunc(job.Spec.Dependencies, isNamed)
}

// findRepeated returns the jobs that wait for the script's job and that its restart has submitted again, and the jobs
// that wait for those.
func findRepeated(script *apiv1.Job, queue []*apiv1.Job) (ids []uint32) {
	if script.Status.Restarts == 0 || script.Status.StartTime == nil || isPending(script) {
		return nil
	}
	isNew := func(job *apiv1.Job) bool {
		return !job.Status.SubmitTime.AsTime().Before(script.Status.StartTime.AsTime())
	}
	isEqual := func(a, b *apiv1.Dependency) bool { return proto.Equal(a, b) }
	for _, old := range queue {
		if isNew(old) || old.Status.Dependency == "" {
			continue
		}
		repeatsOld := func(job *apiv1.Job) bool {
			isSameCommand := job.Spec.Name == old.Spec.Name && slices.Equal(job.Spec.Args, old.Spec.Args)
			return isNew(job) && isSameCommand && slices.EqualFunc(job.Spec.Dependencies, old.Spec.Dependencies, isEqual)
		}
		followsScript := isSuccessor(script, old) || dependsOn(old, script.Id)
		if dependsOn(old, ids...) || followsScript && slices.ContainsFunc(queue, repeatsOld) {
			ids = append(ids, old.Id)
		}
	}
	return ids
}

// findHeir returns the successor that a job has submitted on its notice and that would run beside its restart, or nil.
func findHeir(script *apiv1.Job, notice *apiv1.Notice, queue []*apiv1.Job) *apiv1.Job {
	for _, job := range queue {
		answersNotice := notice != nil && job.Status.SubmitTime.AsTime().After(notice.Time.AsTime())
		if answersNotice && isSuccessor(script, job) && !isBlocked(job) {
			return job
		}
	}
	return nil
}
