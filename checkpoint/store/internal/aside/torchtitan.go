package aside

import (
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// torchtitan resumes from the highest step in its folder whatever that holds, and ignores its initial model once the folder exists.

// isUnloadableExport reports whether a save has only weights, outranks the full states of its series, and has seen a restart fail. It
// is often the final model, which a later command of the script may need, so it stays until then.
func (all saves) isUnloadableExport(s *save) bool {
	if !s.WeightsOnly || s.job.FailedAttempt <= s.Fence.GetAttempt() {
		return false
	}
	state := all.best(func(other *save) bool { return other.series == s.series && other.Verdict == complete })
	return state != nil && !state.WeightsOnly && state.Step < s.Step && state.Fence.GetAttempt() < s.job.FailedAttempt
}

// removeEmptiedFolder removes the folder of torchtitan's saves if the job has made it, and all of them are set aside.
func (all saves) removeEmptiedFolder(s *save) error {
	isLeft := func(other *save) bool { return other.isPresent && other.directory() == s.directory() }
	if s.Format != torchtitan || s.AsidePath == "" || !s.isOwn() || slices.ContainsFunc(all, isLeft) {
		return nil
	}
	if born, isKnown := findBirth(s.directory()); isKnown && !s.job.Submitted.IsZero() && born.After(s.job.Submitted) {
		_ = syscall.Rmdir(s.directory()) // It succeeds only if the directory is empty.
	}
	return nil
}

// findBirth returns when a directory was made. Some file systems do not record that.
func findBirth(dir string) (born time.Time, isKnown bool) {
	var stat unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, dir, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_BTIME, &stat)
	return time.Unix(stat.Btime.Sec, int64(stat.Btime.Nsec)), err == nil && stat.Mask&unix.STATX_BTIME != 0
}
