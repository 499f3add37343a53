package aside

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// Lightning looks at only one kind of name. Without ckpt_path it loads the highest hpc_ckpt_N.ckpt, and with ckpt_path="last" the most
// recently modified last.ckpt or last-vN.ckpt. Hiding a stale one would make it start from nothing, so the chosen save gets a link with
// the next name of that kind. Lightning never saves under a numbered name that is taken.
var (
	hpcName  = lazyregexp.New(`^hpc_ckpt_\d+\.ckpt$`)
	lastName = lazyregexp.New(`^last(-v\d+)?\.ckpt$`)
	// loggerVersion is the directory that a logger makes for each start of one training.
	loggerVersion = lazyregexp.New(`/version_\d+`)
)

func (s *save) isHPC() bool { return hpcName.MatchString(filepath.Base(s.Path)) }

// linkForLightning makes the names of a save's kind lead to the best save of its training.
func (all saves) linkForLightning(s *save) error {
	kind, pattern := lastName, "last-v%d.ckpt"
	if s.isHPC() {
		kind, pattern = hpcName, "hpc_ckpt_%d.ckpt"
	}
	if s.Format != lightning || s.job.Layout != nil || !kind.MatchString(filepath.Base(s.Path)) {
		return nil
	}
	dir := filepath.Dir(s.Path)
	loaded, hadDeadLink, err := s.findLoaded(kind)
	target := all.best(func(other *save) bool { return all.isSameTraining(s, other) })
	if err != nil || target == nil || !s.isOwn() && !hadDeadLink || !all.isBehind(loaded, target) {
		return err
	}
	evidence := fmt.Sprintf("Lightning would not load %s, which is the one to resume from", target.describe())
	if s.job.StalePointer == warn {
		s.job.note(stalePointer, evidence)
		return nil
	}
	link := pointer{mode: fs.ModeSymlink}
	if link.text, err = filepath.Rel(dir, target.Path); err != nil {
		return err
	}
	for n := numberIn(loaded) + 1; link.path == "" || exists(link.path) || all.at(link.path) != nil; n++ {
		link.path = filepath.Join(dir, fmt.Sprintf(pattern, n))
	}
	s.AsideMessage = fmt.Sprintf("the link %s leads Lightning to %s", filepath.Base(link.path), filepath.Base(target.Path))
	if err = s.shelf.replace(link); err == nil {
		s.job.note(stalePointer, evidence)
	}
	return err
}

// findLoaded returns the path of the save's kind that Lightning would load, or "". It hides links that lead nowhere, on which
// Lightning would fail.
func (s *save) findLoaded(kind *lazyregexp.Regexp) (loaded string, hadDeadLink bool, err error) {
	var highest int64
	for _, name := range listNames(filepath.Dir(s.Path)) {
		if !kind.MatchString(name) {
			continue
		}
		path := filepath.Join(filepath.Dir(s.Path), name)
		info, err := os.Stat(path)
		if os.IsNotExist(err) {
			hadDeadLink = true
			if s.job.StalePointer == warn {
				continue
			}
			if _, err = s.shelf.put(path, "link", lightning); err == nil {
				continue
			}
		}
		if err != nil {
			return "", false, err
		}
		rank := info.ModTime().UnixNano()
		if s.isHPC() {
			rank = int64(numberIn(name))
		}
		if rank >= highest {
			loaded, highest = path, rank
		}
	}
	return loaded, hadDeadLink, nil
}

// isBehind reports whether what Lightning would load is missing, or older than the target.
func (all saves) isBehind(loaded string, target *save) bool {
	if s := all.at(loaded); s != nil && s.isUsable() && s.Step >= target.Step {
		return false
	}
	have, missing := os.Stat(loaded)
	want, err := os.Stat(target.Path)
	return err == nil && (missing != nil || have.ModTime().Before(want.ModTime()))
}

// isSameTraining reports whether two saves of Lightning are surely of one training. Its HPC saves lie in default_root_dir, and the others
// there or below it. With several such directories it is unknown to which one an HPC save belongs.
func (all saves) isSameTraining(s, other *save) bool {
	run := func(s *save) string { return loggerVersion.ReplaceAllString(filepath.Dir(s.Path), "") }
	if other.Format != lightning || other.Verdict != complete {
		return false
	}
	if filepath.Dir(s.Path) == filepath.Dir(other.Path) {
		return true
	}
	hpc, regular := s, other
	if other.isHPC() {
		hpc, regular = other, s
	}
	isBelow := func(s *save) bool {
		return s.Format == lightning && !s.isHPC() && checkpoint.Within(s.Path, filepath.Dir(hpc.Path))
	}
	hasRival := slices.ContainsFunc(all, func(third *save) bool { return isBelow(third) && run(third) != run(regular) })
	return hpc.isHPC() && isBelow(regular) && !hasRival
}

// at returns the save of a path, or nil.
func (all saves) at(path string) *save {
	if i := slices.IndexFunc(all, func(s *save) bool { return s.Path == path }); i >= 0 {
		return all[i]
	}
	return nil
}
