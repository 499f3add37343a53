package storage

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
)

// fewFiles is a number of free inodes that one sharded checkpoint can use up.
const fewFiles = 1024

// Use is what a job does with a directory.
type Use int

const (
	// MayOnlyRead is the use of a working directory.
	MayOnlyRead Use = iota
	// WritesOutput is the use of the directory of an output file.
	WritesOutput
	// Saves is the use of a checkpoint directory.
	Saves
)

// Place is a directory of a job.
type Place struct {
	Directory string
	Use       Use
	// IsPrivate is as in Request.
	IsPrivate bool
	// SaveBytes is the size of the job's last checkpoint, if it is here.
	SaveBytes uint64
	// AwaitsFirstSave is set if the job is known to have no checkpoint yet.
	AwaitsFirstSave bool
}

// Failure is what is known of a failed step.
type Failure struct {
	// Places are ordered by how much space the job needs there, the most first.
	Places []Place
	// Output is the end of its error output.
	Output string
	// IsRepeated is set if the previous attempt failed too, and this one has saved nothing.
	IsRepeated bool
}

// mentions reports whether the output has one of some phrases, which are in lower case.
func (f Failure) mentions(phrases ...string) bool {
	output := strings.ToLower(f.Output)
	return slices.ContainsFunc(phrases, func(phrase string) bool { return strings.Contains(output, phrase) })
}

func (f Failure) mentionsQuota() bool { return f.mentions("disk quota exceeded") }

// MentionsSpace reports whether the output says that a write has failed for lack of space. torch.save hides the cause
// behind its own errors, and PyTorch reports a full /dev/shm in the same words as a full disk.
func (f Failure) MentionsSpace() bool {
	lacksSpace := f.mentions("no space left on device", "pytorchstreamwriter failed writing", "unexpected pos ")
	return f.mentionsQuota() || lacksSpace && !f.mentions("/dev/shm", "shared memory", "</torch_")
}

// Explain returns a *Fault if a lack of space explains a failure. The Directory of r is ignored.
//
// A program may have deleted its partial file, so that the storage no longer looks full. If its output is the main evidence,
// the fault has no condition: the node cannot tell when the shortage is over, and the job is simply tried again.
func (m *Monitor) Explain(ctx context.Context, r Request, f Failure) error {
	var suspected error
	for _, place := range f.Places[:min(len(f.Places), maxSurveyed)] {
		if !filepath.IsAbs(place.Directory) || place.Use == MayOnlyRead && !f.MentionsSpace() {
			continue
		}
		r.Directory, r.IsPrivate = place.Directory, place.IsPrivate
		s := m.measure(ctx, r)
		if f.isExplainedBy(place, s) {
			return m.raiseShortage(r, s, place.neededBytes())
		}
		if suspected == nil && f.mayBeExplainedBy(place, s) {
			fault := NewFault("the program reports that a disk quota is exceeded")
			if !f.mentionsQuota() {
				fault = NewFault("the program reports a lack of space, and " + s.mount + " is nearly full")
			}
			fault.Report.Directory, fault.Report.NeededBytes = r.publicDirectory(), place.neededBytes()
			suspected = fault
		}
	}
	return suspected
}

// neededBytes has a margin, because checkpoints vary a little in size.
func (p Place) neededBytes() uint64 { return p.SaveBytes + p.SaveBytes/20 + MinFreeBytes }

func (f Failure) isExplainedBy(p Place, s space) bool {
	// A program that overwrites its checkpoint needs no space for a second one, so that alone proves nothing.
	if f.MentionsSpace() || f.IsRepeated {
		return s.shortage(p.neededBytes()) != ""
	}
	return s.shortage(MinFreeBytes) != ""
}

func (f Failure) mayBeExplainedBy(p Place, s space) bool {
	isNearlyFull := s.freeFiles < fewFiles || p.AwaitsFirstSave && s.freeBytes < s.totalBytes/4
	return s.isWritable && (f.mentionsQuota() || f.MentionsSpace() && isNearlyFull)
}
