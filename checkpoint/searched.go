package checkpoint

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// maxFoundDirectories is as many as a job may declare.
const maxFoundDirectories = 8

// IsSearched reports whether Muster has to find out where a job saves. A job that wants to be told its checkpoint, or
// keeps its state elsewhere, must declare or commit its saves.
func IsSearched(spec *apiv1.JobSpec) bool {
	options := spec.GetCheckpoint()
	picksItsOwn := len(options.GetResumeArgs()) == 0 && options.GetLocalDirMb() == 0 && spec.GetRecovery().GetGroupSize() == 0
	return policy.Applies(spec) && len(options.GetDirectories()) == 0 && picksItsOwn
}

// FoundDirectories returns the last few directories in which a job was found saving, the latest first.
func FoundDirectories(ledger []*apiv1.Checkpoint) (dirs []string) {
	for _, c := range slices.Backward(ledger) {
		if dir := c.GetFoundDirectory(); dir != "" && !slices.Contains(dirs, dir) && len(dirs) < maxFoundDirectories {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// IsFound reports whether a job's checkpoints are in directories that it has not declared. Either all are, or none.
func IsFound(ledger []*apiv1.Checkpoint) bool {
	return len(ledger) > 0 && ledger[0].GetFoundDirectory() != ""
}

var plainWord = lazyregexp.New(`^[\w/.=%+-]+$`)

// DeclaringOptions returns the options that declare a job's found directories, quoted for a shell.
func DeclaringOptions(ledger []*apiv1.Checkpoint) string {
	var options []string
	for _, dir := range FoundDirectories(ledger) {
		dir = strings.ReplaceAll(dir, "%", "%%")
		if !plainWord.MatchString(dir) {
			dir = "'" + strings.ReplaceAll(dir, "'", `'\''`) + "'"
		}
		options = append(options, "--checkpoint-dir="+dir)
	}
	return strings.Join(options, " ")
}
