package checkpoint

import (
	"cmp"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	originOwn       = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_OWN
	originCommitted = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_COMMITTED
	originUncertain = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_UNCERTAIN
	originForeign   = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_FOREIGN
)

// lateSave is how long after the end of its attempt a job may still have saved: it has a grace period, and clocks differ.
const lateSave = 10 * time.Minute

// cutOffSave is how long after the end of its attempt a lost node may still have saved: many default fence windows. Other jobs' saves
// are in doubt for that long.
const cutOffSave = time.Minute

// Writer is a job that may save checkpoints, with what the controllers know about it.
type Writer struct {
	Job      *apiv1.Job
	Attempts []*apiv1.Attempt
	Ledger   []*apiv1.Checkpoint
}

// Attribution is what is known about who wrote a checkpoint; see the fields of apiv1.Checkpoint.
type Attribution struct {
	Origin   apiv1.CheckpointOrigin
	OtherJob uint32
	Shared   bool
}

// Attribute finds out who wrote a checkpoint that a scan found for a job. Files do not tell which job wrote them, so it goes by what other jobs
// have committed or entered, by who ran when the checkpoint was saved, and by who declared its directory.
//
// An agent reports a checkpoint as the job's own if it is named after the array element; see ByElement. That decides only what is in doubt.
func Attribute(c *apiv1.Checkpoint, self Writer, others []Writer) Attribution {
	saved := saveTime(c).AsTime()
	a := Attribution{Origin: self.lateOrigin(c, saved)}
	if self.startedAfter(saved) {
		a.Origin = originForeign
	}
	var enteredBy uint32
	for _, other := range others {
		origin := originOwn
		i := slices.IndexFunc(other.Ledger, func(o *apiv1.Checkpoint) bool { return SameSave(o, c) })
		// A save on SIGTERM is later than its attempt's end time. The attempt's last scan enters it before the cleanup is confirmed.
		mayBeLastSave := i >= 0 && other.Ledger[i].GetOrigin() != originForeign && other.ranAt(saved, lateSave)
		if other.ranAt(saved, 0) || mayBeLastSave || other.mayHaveRunCutOff(saved) {
			origin = self.originBeside(other, c.GetPath(), saved)
		}
		if i >= 0 {
			if !IsSiblingsView(other.Ledger[i], other.Job, self.Job) && !IsBystandersView(other.Ledger[i], other.Job, c) {
				enteredBy = cmp.Or(enteredBy, other.Job.GetId())
			}
			isAuthor := originOf(other.Ledger[i]) == originOwn && !self.ranAt(saved, 0)
			if isAuthor || IsCommitted(other.Ledger[i]) {
				origin = originForeign
			}
		}
		if origin != originOwn && (a.OtherJob == 0 || origin > a.Origin) {
			a.Origin, a.OtherJob = max(origin, a.Origin), other.Job.GetId()
		}
	}
	a.OtherJob, a.Shared = cmp.Or(a.OtherJob, enteredBy), enteredBy != 0
	if a.Origin == originUncertain && a.OtherJob == 0 {
		a.OtherJob = self.Job.GetStatus().GetArrayJobId()
	}
	isNamed := c.GetOrigin() == originOwn && isElement(self.Job)
	switch {
	case isNamed && a.Origin == originUncertain:
		a.Origin = originOwn
	case isNamed && a.Origin == originForeign && self.Job.GetSpec().GetCheckpoint().GetAcceptOlder():
		a.Origin, a.Shared = originOwn, a.OtherJob != 0
	}
	return a
}

// isOwnByName reports whether only its name says that the job wrote the checkpoint, and not the other job that ran at the time.
func isOwnByName(c *apiv1.Checkpoint) bool {
	return c.GetOrigin() == originOwn && c.GetOtherJobId() != 0 && !c.GetShared()
}

// originOf returns the origin of a checkpoint, its name aside.
func originOf(c *apiv1.Checkpoint) apiv1.CheckpointOrigin {
	if isOwnByName(c) {
		return originUncertain
	}
	return c.GetOrigin()
}

// IsCommitted reports whether the training code entered the checkpoint itself.
func IsCommitted(c *apiv1.Checkpoint) bool {
	if c.GetOrigin() == apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_UNSPECIFIED {
		return c.GetFormat() == apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED
	}
	return c.GetOrigin() == originCommitted
}

// SameSave reports whether two entries, which may be of different jobs, have files in common: one path is or contains the other, and neither
// was begun after the other had been finished.
func SameSave(a, b *apiv1.Checkpoint) bool {
	if a.GetPruned() || b.GetPruned() {
		return false
	}
	if !Within(a.GetPath(), b.GetPath()) && !Within(b.GetPath(), a.GetPath()) {
		return false
	}
	if a.GetPath() != b.GetPath() || a.GetManifestHash() == b.GetManifestHash() {
		return true
	}
	return !begunAfter(a, b) && !begunAfter(b, a)
}

// Within reports whether a clean path is dir, or lies below it.
func Within(p, dir string) bool {
	rest, ok := strings.CutPrefix(p, dir)
	return ok && (rest == "" || rest[0] == '/' || dir == "/")
}

func begunAfter(a, b *apiv1.Checkpoint) bool {
	if a.GetModifyTime() == nil || b.GetModifyTime() == nil {
		return false
	}
	const rounding = time.Millisecond // of save_ms
	begun := a.GetModifyTime().AsTime().Add(-time.Duration(a.GetSaveMs())*time.Millisecond - rounding)
	return begun.After(b.GetModifyTime().AsTime())
}

// originBeside returns the origin of a path that was saved while another job ran.
func (w Writer) originBeside(other Writer, p string, saved time.Time) apiv1.CheckpointOrigin {
	mine, theirs := DeclaredAbove(w.Job, p), DeclaredAbove(other.Job, p)
	switch {
	case theirs == "":
		return originOwn
	case !w.ranAt(saved, lateSave) || len(theirs) > len(mine):
		return originForeign
	case len(mine) > len(theirs):
		return originOwn
	}
	for name := range strings.SplitSeq(strings.TrimPrefix(path.Dir(p), mine), "/") {
		isMine, isTheirs := isNamedAfter(name, w.Job), isNamedAfter(name, other.Job)
		if isMine && !isTheirs {
			return originOwn
		}
		if isTheirs && !isMine {
			return originForeign
		}
	}
	return originUncertain
}

// isNamedAfter reports whether a directory has the name of a job, or its id ("17", "job-17", "NAME-17"). An array element's id is easily
// confused with an index, and is left to guessElements.
func isNamedAfter(directory string, job *apiv1.Job) bool {
	name := job.GetSpec().GetName()
	if directory != "" && directory == name {
		return true
	}
	label, hasID := strings.CutSuffix(directory, strconv.FormatUint(uint64(job.GetId()), 10))
	if !hasID || isElement(job) {
		return false
	}
	label = strings.TrimRight(label, "-_.")
	return label == "" || label == "job" || label == "slurm" || label == name
}

// startedAfter reports whether no attempt of the job had started by then.
func (w Writer) startedAfter(t time.Time) bool {
	return !slices.ContainsFunc(w.Attempts, func(a *apiv1.Attempt) bool { return startedBy(a, t) })
}

// ranAt reports whether an attempt of the job ran at that time, or had ended at most slack earlier.
func (w Writer) ranAt(t time.Time, slack time.Duration) bool {
	return slices.ContainsFunc(w.Attempts, func(a *apiv1.Attempt) bool {
		wasOver := a.GetState() == apiv1.AttemptState_ATTEMPT_STATE_ENDED && t.After(a.GetEndTime().AsTime().Add(slack))
		return startedBy(a, t) && !wasOver
	})
}

// mayHaveRunCutOff reports whether the job may have saved at that time on a node that it had lost. Such a node makes no last scan.
func (w Writer) mayHaveRunCutOff(t time.Time) bool {
	return slices.ContainsFunc(w.Attempts, func(a *apiv1.Attempt) bool {
		lostNode := a.GetFailure() == apiv1.FailureClass_FAILURE_CLASS_HARDWARE || a.GetFailure() == apiv1.FailureClass_FAILURE_CLASS_CONTROL_PLANE
		return lostNode && startedBy(a, t) && !t.After(a.GetEndTime().AsTime().Add(cutOffSave))
	})
}

func startedBy(a *apiv1.Attempt, t time.Time) bool {
	return a.GetStartTime() != nil && !a.GetStartTime().AsTime().After(t)
}

// Excluded returns, for each entry of a job's ledger, whether the job must not resume from it: its series is, or may be, another job's, or
// its step lacks a part. It takes the writers of foreign entries for the job's predecessors; see ExcludedBeside.
func Excluded(job *apiv1.Job, ledger []*apiv1.Checkpoint) []bool {
	return ExcludedBeside(job, ledger, func(*apiv1.Checkpoint) bool { return false })
}

// ExcludedBeside is Excluded for a caller that knows whether the other job of a foreign entry ran at the same time as this job.
func ExcludedBeside(job *apiv1.Job, ledger []*apiv1.Checkpoint, ranBeside func(*apiv1.Checkpoint) bool) []bool {
	return findExcluded(job, ledger, ranBeside, partRules{})
}

// ExcludedInStages is ExcludedBeside from feature level 11 on. It does not take trainings that ran one after the other
// for parts of one state.
func ExcludedInStages(job *apiv1.Job, ledger []*apiv1.Checkpoint, ranBeside func(*apiv1.Checkpoint) bool) []bool {
	return findExcluded(job, ledger, ranBeside, partRules{hasStages: true})
}

// ExcludedDespiteExports is ExcludedInStages from feature level 12 on. It does not take exported weights for a part that a full training
// state lacks.
func ExcludedDespiteExports(job *apiv1.Job, ledger []*apiv1.Checkpoint, ranBeside func(*apiv1.Checkpoint) bool) []bool {
	return findExcluded(job, ledger, ranBeside, partRules{hasStages: true, hasExports: true})
}

func findExcluded(job *apiv1.Job, ledger []*apiv1.Checkpoint, ranBeside func(*apiv1.Checkpoint) bool, rules partRules) []bool {
	positions := locate(ledger)
	excluded := ofOtherJobs(job, ledger, positions)
	for i, isConcurrent := range ofConcurrentJobs(job, ledger, positions, ranBeside) {
		excluded[i] = excluded[i] || isConcurrent
	}
	if rules.hasRivals {
		excludeRivals(job, ledger, positions, excluded)
	}
	excludeHalfSteps(ledger, positions, excluded, rules)
	return excluded
}

// ofOtherJobs returns, for each entry, whether its series is, or may be, another job's. Entries whose origin was never determined are not.
func ofOtherJobs(job *apiv1.Job, ledger []*apiv1.Checkpoint, positions []position) []bool {
	excluded := make([]bool, len(ledger))
	if !slices.ContainsFunc(ledger, isInDoubt) {
		return excluded
	}
	elements := elementsOf(job, ledger, positions)
	own, full, fullOwn := map[string]bool{}, map[string]bool{}, false
	for i, c := range ledger {
		isWriter := originOf(c) == originOwn || c.GetOrigin() == originCommitted || elements[i] == thisElement
		isFull := c.GetVerdict() == complete && !c.GetWeightsOnly()
		if isWriter {
			own[positions[i].series] = true
			fullOwn = fullOwn || isFull
		}
		if isFull && usable(c) && positions[i].numbered() {
			full[positions[i].series] = true
		}
	}
	for i, c := range ledger {
		p := positions[i]
		hasRival := c.GetOtherJobId() != 0 || isElement(job)
		isAdopted := c.GetOrigin() == originForeign && job.GetSpec().GetCheckpoint().GetAcceptOlder()
		declared, isPrivate := declaredAbove(job, c.GetPath())
		// A job that declares the very directory in which a single series lies means that series, whoever else uses it.
		isMeant := len(full) <= 1 && p.directory() == declared
		if isElement(job) && originOf(c) == originUncertain {
			isMeant = false // elements that run side by side each have a series of their own
		}
		switch {
		case !isInDoubt(c) || own[p.series]:
		case elements[i] == otherElement, isElement(job) && !mayContinue(job, p):
			excluded[i] = true
		case isAdopted && isElement(job) && !isPrivate:
			excluded[i] = !isMeant
		case isAdopted:
			excluded[i] = hasRival && fullOwn
		case hasRival:
			excluded[i] = !isMeant
		default:
			excluded[i] = fullOwn && !isMeant
		}
	}
	return excluded
}
