package submit

import "regexp"

// These warnings are for jobs that may start over after a restart although they have saved.

// The patterns are compiled on use, which few submissions reach.
const (
	// elementField is a field of a filename pattern that differs between the elements of an array.
	elementField = `%\d*[ajJ]`
	// argumentUse is a shell's reference to its arguments.
	argumentUse = `\$\{?[@*1-9]`
)

func warnOfSharedCheckpointDirectory(j *job) error {
	isSweep := j.Array != "" && j.ArrayThrottle != 1
	if !isSweep {
		return nil
	}
	for _, directory := range j.GetCheckpoint().GetDirectories() {
		if !regexp.MustCompile(elementField).MatchString(directory) {
			j.warn("the array's elements share --checkpoint-dir=%s, and one that cannot tell its own checkpoints starts over; put %%a in the path", directory)
			break
		}
	}
	return nil
}

func warnOfUnusedResumeArguments(j *job) error {
	hasArguments := len(j.GetCheckpoint().GetResumeArgs()) > 0
	if hasArguments && j.options.Has("wrap") && !regexp.MustCompile(argumentUse).MatchString(j.options.Text("wrap")) {
		j.warn(`--resume-args does not reach the command of --wrap, so a restart begins anew; add "$@" to the command`)
	}
	return nil
}
