package checkpoint

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A rival is another job of the user that ran when a checkpoint was saved, and may have saved it. Most rivals save
// elsewhere, so a rival alone raises no doubt: the evidence from the job's own processes decides, series by series.
// No entry has a rival below feature level 13.

const (
	noEvidence   = apiv1.WriteEvidence_WRITE_EVIDENCE_UNSPECIFIED
	wroteNothing = apiv1.WriteEvidence_WRITE_EVIDENCE_NONE
	wroteNearby  = apiv1.WriteEvidence_WRITE_EVIDENCE_NEARBY
	wroteOne     = apiv1.WriteEvidence_WRITE_EVIDENCE_CONTESTED
	wroteEnough  = apiv1.WriteEvidence_WRITE_EVIDENCE_ENOUGH
	wasSeen      = apiv1.WriteEvidence_WRITE_EVIDENCE_SEEN
)

// negligibleWork is less than a hold costs. A job that crashes at once leaves no evidence about the saves of its rivals.
const negligibleWork = time.Minute

// MayHaveSaved reports whether an attempt ran at the time of a save, or had ended only shortly before.
func MayHaveSaved(a *apiv1.Attempt, c *apiv1.Checkpoint) bool {
	return Writer{Attempts: []*apiv1.Attempt{a}}.ranAt(saveTime(c).AsTime(), lateSave)
}

// LiesInDirectoryOf reports whether a path leads from a job's declared directory through one that is named after that
// job, and not after the other one too.
func LiesInDirectoryOf(job, other *apiv1.Job, p string) bool {
	names := strings.Split(strings.TrimPrefix(path.Dir(p), DeclaredAbove(job, p)), "/")
	return slices.ContainsFunc(names, func(name string) bool { return isNamedAfter(name, job) && !isNamedAfter(name, other) })
}

// HasRival reports whether an entry's origin follows from the evidence; see OriginsAmongRivals.
func HasRival(c *apiv1.Checkpoint) bool { return c.GetRivalJobId() != 0 }

// MayBeRivals reports whether the job does not resume from an entry because its rival may have saved it.
func MayBeRivals(c *apiv1.Checkpoint) bool {
	return HasRival(c) && c.GetOrigin() == originUncertain && c.GetExcluded()
}

// IsBystandersView reports whether an entry of one job only records that it saw a save which another job was seen to
// write, and has as own. Such an entry does not keep the writer from moving or removing the save.
func IsBystandersView(c *apiv1.Checkpoint, viewer *apiv1.Job, own *apiv1.Checkpoint) bool {
	mayResumeFromIt := viewer.GetSpec().GetCheckpoint().GetAcceptOlder() || IsCommitted(c) || c.GetWriteEvidence() >= wroteEnough
	if own.GetWriteEvidence() != wasSeen || mayResumeFromIt {
		return false
	}
	if isDirect := locate([]*apiv1.Checkpoint{c})[0].directory() == DeclaredAbove(viewer, c.GetPath()); isDirect {
		return HasRival(c) && c.GetWriteEvidence() == wroteNothing
	}
	return HasRival(c) || c.GetOrigin() == originForeign
}

// claim is the job's claim to one series.
type claim struct {
	directory string
	// isDirect is set if the series lies in a declared directory itself, and isOutside if it lies below none.
	isDirect, isOutside bool
	// isProven is set if the job has certainly written one of its saves.
	isProven bool
	// hidesWrites is set if the job seemed to write nothing even for a save that had no rival, as with a helper outside the job.
	hidesWrites bool
	// weakest is the weakest evidence for one of its saves, apart from those that the job has certainly not written.
	weakest apiv1.WriteEvidence
	// attested counts its saves for which the job has written enough, and unattested those without any evidence.
	attested, unattested int
	// isDenied has whether there is such a save, by whether its rival declares the directory. A rival that does may be the job's
	// predecessor, which says nothing about the later saves.
	isDenied map[bool]bool
}

// strength ranks claims. It is negative for a series that the job has not written.
func (c *claim) strength() int {
	switch {
	case c.isOutside:
		return -1
	case c.isProven:
		return int(wasSeen)
	case len(c.isDenied) > 0 && c.weakest < wroteEnough:
		return -1
	case c.weakest == wroteNearby && c.unattested > c.attested:
		return 0
	}
	return int(c.weakest)
}

// yieldsTo reports whether another series may be the job's instead of this one. The parts of one state lie in one
// directory, and equal evidence counts against them only if the job has written too little for both.
func (c *claim) yieldsTo(other *claim) bool {
	own, theirs := c.strength(), other.strength()
	switch {
	case other == c || own >= int(wroteEnough) || theirs < own:
		return false
	case c.directory != other.directory:
		return true
	}
	return c.weakest == wroteOne || c.weakest == wroteNearby && theirs > own
}

// claims are those to the series of a ledger, in the order of their first entries.
type claims []*claim

// findClaims also returns the claim of each entry. Pruned entries count, because their evidence stands.
func findClaims(job *apiv1.Job, ledger []*apiv1.Checkpoint) (all claims, byEntry []*claim) {
	bySeries := map[string]*claim{}
	for i, p := range locate(ledger) {
		entry, c := ledger[i], bySeries[p.series]
		if c == nil {
			declared := DeclaredAbove(job, entry.GetPath())
			c = &claim{directory: p.directory(), isDirect: p.directory() == declared, isOutside: declared == "", isDenied: map[bool]bool{}}
			bySeries[p.series] = c
		}
		byEntry = append(byEntry, c)
		isWriter := entry.GetOrigin() == originCommitted || entry.GetOrigin() == originOwn && entry.GetFence().GetAttempt() > 0
		switch evidence := entry.GetWriteEvidence(); {
		case !HasRival(entry) && !isWriter:
			continue
		case !HasRival(entry) && evidence == wroteNothing:
			c.isProven, c.hidesWrites = true, true
		case !HasRival(entry), evidence == wasSeen:
			c.isProven = true
		case evidence == wroteNothing:
			c.isDenied[entry.GetRivalDeclares()] = true
		case evidence == noEvidence:
			c.unattested++
		default:
			c.attested++
			c.weakest = min(cmp.Or(c.weakest, evidence), evidence)
		}
		if !slices.Contains(all, c) {
			all = append(all, c)
		}
	}
	return all, byEntry
}

// OriginsAmongRivals returns who wrote each entry of a job's ledger. Only the origins of entries with a rival can differ from the
// recorded ones.
func OriginsAmongRivals(job *apiv1.Job, ledger []*apiv1.Checkpoint) []apiv1.CheckpointOrigin {
	origins := make([]apiv1.CheckpointOrigin, len(ledger))
	all, byEntry := findClaims(job, ledger)
	for i, entry := range ledger {
		origins[i] = entry.GetOrigin()
		if HasRival(entry) {
			origins[i] = all.judge(job, entry, byEntry[i])
		}
	}
	return origins
}

func (all claims) judge(job *apiv1.Job, entry *apiv1.Checkpoint, c *claim) apiv1.CheckpointOrigin {
	evidence, hasOtherWriter := entry.GetWriteEvidence(), c.isDenied[entry.GetRivalDeclares()]
	switch {
	case c.isOutside && entry.GetOrigin() == originOwn: // The job has moved on to another directory.
		return originOwn
	case c.isOutside:
		return originForeign
	case c.hidesWrites && !entry.GetRivalDeclares():
		return originOwn
	case evidence == wroteNothing && c.isDirect && !entry.GetRivalDeclares() && !all.hasEvidence():
		return originUncertain // The job says that it saves here, and nothing shows yet that its writes can be seen.
	case evidence == wroteNothing:
		return originForeign
	case hasOtherWriter && !c.isProven && evidence < wroteOne:
		return originForeign
	case hasOtherWriter && evidence != wasSeen && (evidence < wroteEnough || !c.isProven):
		return originUncertain
	case !all.upholds(c):
		return originUncertain
	case entry.GetRivalDeclares() && evidence == noEvidence && c.isProven: // It is resumed from, but not deleted.
		return originUncertain
	case entry.GetRivalDeclares() && !all.leavesRivalItsOwn(job, c):
		return originUncertain
	}
	return originOwn
}

func (all claims) hasEvidence() bool {
	return slices.ContainsFunc(all, func(c *claim) bool { return c.strength() > 0 })
}

// upholds reports whether a series is taken for the job's. Without any evidence it must lie where the job is known to save.
func (all claims) upholds(c *claim) bool {
	isBeside := func(other *claim) bool { return other.directory == c.directory && other.strength() > 0 }
	isInKnownPlace := c.isDirect || slices.ContainsFunc(all, isBeside)
	return isInKnownPlace && !slices.ContainsFunc(all, c.yieldsTo)
}

// leavesRivalItsOwn reports whether a rival that declares the directory is unlikely to save to the same series. If both do that at the
// same time, both have evidence for each save.
func (all claims) leavesRivalItsOwn(job *apiv1.Job, c *claim) bool {
	if slices.ContainsFunc(all, func(other *claim) bool { return other.strength() < c.strength() }) {
		return true
	}
	return c.strength() >= int(wroteEnough) && !c.isDirect && !isElement(job)
}

// ExcludedAmongRivals is ExcludedDespiteExports from feature level 13 on. It also excludes what a job that does not declare the directory
// has saved, or may have.
func ExcludedAmongRivals(job *apiv1.Job, ledger []*apiv1.Checkpoint, ranBeside func(*apiv1.Checkpoint) bool) []bool {
	return findExcluded(job, ledger, ranBeside, partRules{hasStages: true, hasExports: true, hasRivals: true})
}

// excludeRivals adds to excluded.
func excludeRivals(job *apiv1.Job, ledger []*apiv1.Checkpoint, positions []position, excluded []bool) {
	adopts := job.GetSpec().GetCheckpoint().GetAcceptOlder()
	isOwn, isOlder := map[string]bool{}, map[string]bool{}
	for i, c := range ledger {
		series := positions[i].series
		isOwn[series] = isOwn[series] || !isInDoubt(c)
		isOlder[series] = isOlder[series] || c.GetOrigin() == originForeign && !HasRival(c)
	}
	for i, c := range ledger {
		p := positions[i]
		declared := DeclaredAbove(job, c.GetPath())
		isDirect := p.directory() == declared
		switch {
		case !isInDoubt(c), declared == "" && !HasRival(c):
		case !HasRival(c): // Its writer is not known, and the job has not asked for an older run.
			excluded[i] = excluded[i] || c.GetOrigin() == originForeign && !adopts && !isElement(job) && !isDirect && !isOwn[p.series]
		case !c.GetRivalDeclares():
			excluded[i] = true
		case c.GetOrigin() == originForeign:
			mayBePredecessors := adopts && (isDirect || isOlder[p.series])
			excluded[i] = excluded[i] || !mayBePredecessors
		}
	}
}

// Undecided returns a checkpoint that the job may have saved itself, and would lose by a start from resume, which may be nil. It returns
// nil if there is none. A series that grew beside the job's own is no loss, but one that began later may be the next stage of its run.
// started is when the job first ran.
func Undecided(ledger []*apiv1.Checkpoint, resume *apiv1.ResumePoint, started time.Time) *apiv1.Checkpoint {
	positions, begun := locate(ledger), map[string]time.Time{}
	for i, c := range slices.Backward(ledger) {
		if HasRival(c) {
			begun[positions[i].series] = saveTime(c).AsTime()
		}
	}
	for i, c := range slices.Backward(ledger) {
		isInDoubt := MayBeRivals(c) && c.GetVerdict() == complete && usable(c)
		mayBeNextStage := positions[i].numbered() && begun[positions[i].series].After(resume.GetSaveTime().AsTime())
		atStake := min(saveTime(c).AsTime().Sub(started), saveTime(c).AsTime().Sub(resume.GetSaveTime().AsTime()))
		isWorthAHold := c.GetWriteEvidence() >= wroteNearby || atStake > negligibleWork
		if isInDoubt && isWorthAHold && (resume == nil || mayBeNextStage) {
			return c
		}
	}
	return nil
}
