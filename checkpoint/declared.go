package checkpoint

import (
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Holds tells whether a path is one of the directories, or above one. Such a path is no checkpoint, whatever it is called: checkpoints are what
// lies in a directory that a job declares. Paths are clean and absolute.
func Holds(p string, directories []string) bool {
	return slices.ContainsFunc(directories, func(dir string) bool {
		return p == dir || strings.HasPrefix(dir, strings.TrimSuffix(p, "/")+"/")
	})
}

// letter is what stands for something else in the pattern of a filename.
var letter = lazyregexp.New(`%\d*[a-zA-Z%]`)

// IsDeclared tells whether a path is a directory that the job declared, or above one. Nodes fill in the patterns of its directories, some of them
// differently for each attempt or node: what is not known here may be any name.
func IsDeclared(job *apiv1.Job, p string) bool {
	parts := strings.Split(strings.Trim(path.Clean(p), "/"), "/")
	for _, pattern := range job.GetSpec().GetCheckpoint().GetDirectories() {
		if !path.IsAbs(pattern) {
			pattern = path.Join(strings.ReplaceAll(job.GetSpec().GetWorkDir(), "%", "%%"), pattern)
		}
		wanted := strings.Split(strings.Trim(path.Clean(pattern), "/"), "/")
		if p == "/" || len(parts) <= len(wanted) && matches(job, wanted[:len(parts)], parts) {
			return true
		}
	}
	return false
}

// matches tells whether the parts of a path are what those of a pattern may stand for.
func matches(job *apiv1.Job, wanted, parts []string) bool {
	known := map[byte]string{
		'%': "%", 'u': job.GetOwner().GetUser(), 'x': job.GetSpec().GetName(),
		'j': strconv.Itoa(int(job.GetId())), 'A': strconv.Itoa(int(job.GetId())),
	}
	for i, pattern := range wanted {
		var re strings.Builder
		at := 0
		for _, m := range letter.FindAllStringIndex(pattern, -1) {
			re.WriteString(regexp.QuoteMeta(pattern[at:m[0]]))
			at = m[1]
			switch text, ok := known[pattern[m[1]-1]]; {
			case !ok:
				re.WriteString(".*")
			case m[1]-m[0] > 2: // padded
				re.WriteString("0*" + regexp.QuoteMeta(text))
			default:
				re.WriteString(regexp.QuoteMeta(text))
			}
		}
		re.WriteString(regexp.QuoteMeta(pattern[at:]))
		if ok, err := regexp.MatchString("^(?s:"+re.String()+")$", parts[i]); err != nil || !ok {
			return false
		}
	}
	return true
}
