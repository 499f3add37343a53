package jobinput

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// DefaultName is the name of a job whose submission names neither its kind nor the job.
const DefaultName = "script"

// Normalize moves script_text into script, and gives a submission with a script a specification.
func Normalize(job *apiv1.JobSubmission) error {
	if job.ScriptText != "" {
		if len(job.Script) > 0 {
			return errors.New("the job has both script and script_text; send one of them")
		}
		job.Script = []byte(job.ScriptText)
		job.ScriptText = ""
	}
	if job.Spec == nil && len(job.Script) > 0 {
		job.Spec = &apiv1.JobSpec{}
	}
	return nil
}

// HasDOSInterpreterLine reports whether a script's "#!" line ends with a carriage return, which the kernel takes as part of it.
func HasDOSInterpreterLine(script []byte) bool {
	line, _, _ := bytes.Cut(script, []byte("\n"))
	return bytes.HasPrefix(line, []byte("#!")) && bytes.HasSuffix(line, []byte("\r"))
}

// DefaultToBatch makes a submission with a script and without a kind a batch job.
func DefaultToBatch(job *apiv1.JobSubmission) {
	spec := job.Spec
	hasScript := len(job.Script) > 0 || spec.ScriptBlob != ""
	if spec.Kind != apiv1.JobKind_JOB_KIND_UNSPECIFIED || !hasScript {
		return
	}
	spec.Kind = apiv1.JobKind_JOB_KIND_BATCH
	spec.Name = cmp.Or(spec.Name, DefaultName)
	if spec.Resources == nil {
		spec.Resources = &apiv1.ResourceRequest{}
	}
}

// MergeEnv moves the variables of env into environment.
func MergeEnv(job *apiv1.JobSubmission) error {
	if len(job.Env) == 0 {
		return nil
	}
	merged := slices.Grow([]byte(nil), len(job.Environment))
	for pair := range bytes.SplitSeq(job.Environment, []byte{0}) {
		name, _, _ := bytes.Cut(pair, []byte("="))
		if _, replaced := job.Env[string(name)]; len(pair) > 0 && !replaced {
			merged = append(merged, pair...)
			merged = append(merged, 0)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(job.Env)) {
		if name == "" || strings.ContainsAny(name, "=\x00") {
			return fmt.Errorf("env has the name %.64q; a name is not empty and has neither = nor a zero byte", name)
		}
		if strings.Contains(job.Env[name], "\x00") {
			return fmt.Errorf("the value of %.64q in env has a zero byte; remove it", name)
		}
		merged = append(merged, name+"="+job.Env[name]+"\x00"...)
	}
	job.Environment = merged
	job.Env = nil
	return nil
}
