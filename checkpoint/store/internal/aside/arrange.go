package aside

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/internal/savename"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Job is the subject of a call.
type Job struct {
	// Directories are those that it declared, clean and absolute.
	Directories []string
	Ledger      []*apiv1.Checkpoint
	// Judge returns what is at an entry's path now; nil if it is no checkpoint.
	Judge func(*apiv1.Checkpoint) (*checkpoint.Found, error)
	// Refresh makes the changes of other hosts on the way to a path visible.
	Refresh func(path string)
	// Layout is nil unless the job describes its saves.
	Layout *apiv1.SaveLayout
	Rules
	// Note, if set, gets the evidence for each change that SetAside makes, or would make.
	Note func(kind apiv1.FindingKind, evidence string)

	pattern *savename.Pattern
}

// Rules are what SetAside may do, and what it knows of the job's past.
type Rules struct {
	// BadSave and StalePointer are the responses of the job's policy. Unspecified means to act.
	BadSave, StalePointer apiv1.Response
	// FailedAttempt is the number of the attempt before this one if the program itself has failed in it; otherwise 0.
	FailedAttempt uint32
	// FromJob is the job whose run this one continues; 0 if there is none.
	FromJob uint32
	// IsJudged is set if the controllers tell the job's trainings apart, so that no save is skipped for another's failure.
	IsJudged bool
	// Submitted is when the job was submitted; zero if that is not known.
	Submitted time.Time
}

// BringBack returns the usable saves that are set aside to their paths. It returns the entries whose record must change, also beside
// an error.
func BringBack(job Job) ([]*apiv1.Checkpoint, error) {
	all, err := job.locate()
	if err != nil {
		return nil, err
	}
	for _, s := range all {
		isFree := !s.isPresent || s.hasStandIn
		s.isReturning = s.AsidePath != "" && (s.Restored || s.isUsable() && isFree)
		if s.AsidePath == "" && s.isUsable() {
			s.AsideMessage = ""
		}
	}
	// Pointers go first: once a save is back, nothing shows that its pointer is behind. DeepSpeed's would make it look unfinished.
	err = all.correctPointers(func(target *save) bool { return target != nil && target.isReturning && !target.isPresent })
	for _, s := range all {
		if s.isReturning && err == nil {
			err = s.bringBack()
		}
	}
	return job.changes(all), err
}

// SetAside hides the saves that the program must not load, and corrects the pointers. Its results are those of BringBack.
func SetAside(job Job) ([]*apiv1.Checkpoint, error) {
	all, err := job.locate()
	if err != nil {
		return nil, err
	}
	for _, s := range all {
		if job.BadSave != off && s.isPresent && !s.hasStandIn && all.misleads(s) && err == nil {
			err = job.hide(all, s)
		}
	}
	if err == nil && job.StalePointer != off {
		err = all.correctPointers(func(*save) bool { return true })
	}
	var finishes []func(*save) error
	if acts(job.BadSave) {
		finishes = append(finishes, all.hideMarker, all.hideStepDirectory, all.replaceLastCopy, all.removeEmptiedFolder)
	}
	if job.StalePointer != off {
		finishes = append(finishes, all.linkForLightning)
	}
	for _, finish := range finishes {
		for _, s := range all {
			if err == nil {
				err = s.noteRefusal("the program may not find the chosen checkpoint", finish(s))
			}
		}
	}
	return job.changes(all), err
}

// locate returns copies of the entries below the declared directories, with the places where their files really are. The ledger lags
// behind if a node died between a rename and its report.
func (job Job) locate() (saves, error) {
	var all saves
	job.pattern = savename.Compile(job.Layout)
	ranked := checkpoint.Candidates(job.Ledger, &apiv1.CheckpointOptions{AcceptUnknown: true})
	for _, c := range slices.Backward(job.Ledger) {
		if !slices.Contains(ranked, c) {
			ranked = append(ranked, c)
		}
	}
	roots, series := checkpoint.StepRoot(ranked), checkpoint.Series(ranked)
	for i, c := range ranked {
		s := &save{Checkpoint: proto.CloneOf(c), job: &job, root: roots[i], series: series[i], shelf: shelf{job.declaredAbove(c.Path), c.JobId}}
		if s.shelf.declared == "" || checkpoint.Holds(c.Path, job.Directories) {
			continue
		}
		if checkpoint.Holds(s.root, job.Directories) {
			s.root = s.Path
		}
		if !slices.ContainsFunc(all, func(other *save) bool { return filepath.Dir(other.Path) == filepath.Dir(s.Path) }) {
			for _, dir := range []string{filepath.Dir(s.Path), s.shelf.inside(), s.shelf.beside()} {
				job.Refresh(dir)
			}
		}
		_, err := os.Lstat(s.Path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !isRefusal(err) {
			return nil, err
		}
		s.isPresent = err == nil
		if s.AsidePath != "" && !exists(s.AsidePath) {
			if s.Restored && !s.isPresent {
				return nil, fmt.Errorf("%s does not exist on this host", s.AsidePath)
			}
			s.AsidePath = ""
		}
		if s.AsidePath == "" && !s.Restored {
			s.AsidePath, _ = s.shelf.find(s.Path, s.ManifestHash)
		}
		all = append(all, s)
	}
	all.findStandIns()
	return all, nil
}

// declaredAbove returns the innermost declared directory that has a path; "" if none has.
func (job Job) declaredAbove(path string) (declared string) {
	for _, dir := range job.Directories {
		if filepath.Clean(path) == path && checkpoint.Within(path, dir) && len(dir) > len(declared) {
			declared = dir
		}
	}
	return declared
}

func (job Job) changes(all saves) (changed []*apiv1.Checkpoint) {
	for _, s := range all {
		recorded := job.Ledger[slices.IndexFunc(job.Ledger, func(c *apiv1.Checkpoint) bool { return c.Path == s.Path })]
		if s.AsidePath != recorded.AsidePath || s.AsideMessage != recorded.AsideMessage || s.LacksStandIn != recorded.LacksStandIn {
			changed = append(changed, s.Checkpoint)
		}
	}
	return changed
}

// hide sets a misleading save aside, or notes why it stays.
func (job Job) hide(all saves, s *save) error {
	if why := all.whyItStays(s); why != "" {
		s.AsideMessage = "not set aside: " + why
		return nil
	}
	found, err := job.Judge(s.Checkpoint)
	if err != nil {
		return err
	}
	if !s.isConfirmedBy(found) {
		if s.AsidePath == "" {
			s.AsideMessage = "not set aside: its files are not as recorded"
		}
		return nil
	}
	if job.BadSave == warn {
		job.note(badSave, s.describeFault())
		s.AsideMessage = "not set aside: the job's policy only warns"
		s.wouldBeMoved = job.StalePointer == warn
		return nil
	}
	hidden, err := s.shelf.put(s.Path, s.ManifestHash, s.Format)
	if err == nil {
		job.note(badSave, s.describeFault())
		s.AsidePath, s.AsideMessage, s.isPresent = hidden, "", false
	}
	return s.noteRefusal("not set aside", err)
}

// isConfirmedBy reports whether the files are the recorded ones, and leave no doubt about damage that is the only reason to move them.
func (s *save) isConfirmedBy(found *checkpoint.Found) bool {
	switch {
	case found == nil || found.Unread || found.Manifest != s.ManifestHash:
		return false
	case s.isPassedOver() || !s.isDamaged():
		return true
	}
	isTorn := found.Verdict == partial || s.Torn && found.Verdict != unknown
	return isTorn || checkpoint.LacksCommit(found.Entry(), s.job.Ledger, s.job.Layout)
}

// stepName is the name of a directory that holds one step and nothing else.
var stepName = lazyregexp.New(`(?i)^((global_?)?step|iter(ation)?|epoch|ckpt|checkpoint)?[-_=]?\d+$`)

// restOfStep is the version under which a shelf keeps the directory of a step without its parts.
const restOfStep = "rest"

// hideStepDirectory hides step_30 when step_30/model and its other parts are set aside, because programs pick by that name.
func (all saves) hideStepDirectory(s *save) error {
	holdsOneStep := s.Format == described || stepName.MatchString(filepath.Base(s.root))
	if s.AsidePath == "" || s.root == s.Path || !s.isOwn() || !holdsOneStep {
		return nil
	}
	hasPartLeft := slices.ContainsFunc(all, func(part *save) bool { return part.isPresent && checkpoint.Within(part.Path, s.root) })
	if hasPartLeft || !exists(s.root) || hasLargeFile(s.root) {
		return nil
	}
	_, err := s.shelf.put(s.root, restOfStep, s.Format)
	return err
}

// maxMetadata is the size in bytes above which a file may be a save of which the ledger knows nothing.
const maxMetadata = 1 << 20

func hasLargeFile(dir string) (has bool) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		has = has || err != nil || info.Size() > maxMetadata
		return nil
	})
	return has
}

func (s *save) bringBack() error {
	if err := s.hideStandIn(); err != nil {
		return err
	}
	if rest, _ := s.shelf.find(s.root, restOfStep); rest != "" && !exists(s.root) {
		if err := takeBack(rest, s.root); err != nil {
			return err
		}
	}
	if err := s.returnMarker(); err != nil {
		return err
	}
	if err := takeBack(s.AsidePath, s.Path); err != nil {
		return fmt.Errorf("bring back step %d: %w", s.Step, err)
	}
	s.AsidePath, s.AsideMessage, s.isPresent = "", "", true
	return nil
}

// isRefusal reports whether an error will not go away by waiting, unlike that of full or absent storage.
func isRefusal(err error) bool {
	lasting := []error{fs.ErrPermission, errors.ErrUnsupported, syscall.EXDEV, syscall.EBUSY, syscall.ENOTDIR, syscall.ENAMETOOLONG, errSlowCopy}
	return slices.ContainsFunc(lasting, func(kind error) bool { return errors.Is(err, kind) })
}

// noteRefusal records a lasting error with the save, so that the job starts in spite of it. It returns any other error.
func (s *save) noteRefusal(consequence string, err error) error {
	if !isRefusal(err) {
		return err
	}
	s.AsideMessage = fmt.Sprintf("%s: %v", consequence, cmp.Or(errors.Unwrap(err), err))
	return nil
}
