package jobchange

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/internal/jobinput"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// uploadRestart stores the script and the changed environment of a restart, and returns a request that names them by their hashes. It
// returns any other request as it is.
func (s *Service) uploadRestart(ctx context.Context, view *fsm.View, request *apiv1.UpdateJobRequest) (*apiv1.UpdateJobRequest, error) {
	if request.GetRestart() == nil {
		return request, nil
	}
	request = proto.CloneOf(request)
	r, caller := request.GetRestart(), rpc.PrincipalOf(ctx)
	if r.ScriptNamesCheckpoint = findCheckpointVariable(view, r.ScriptBlob, nil); len(r.Script)+len(r.EnvironmentChanges) == 0 {
		return request, nil
	}
	if len(request.JobIds) != 1 {
		return nil, intake.Malformed("job_ids", "a restart with a script or variables names one job")
	}
	var contents []*logv1.BlobContent
	if len(r.Script) > 0 {
		if err := checkScript(r.Script); err != nil {
			return nil, err
		}
		contents = append(contents, blobOf(r.Script))
		r.ScriptBlob = contents[0].Sha256
		r.ScriptNamesCheckpoint = findCheckpointVariable(view, r.ScriptBlob, contents)
	}
	if len(r.EnvironmentChanges) > 0 {
		environment, err := changeEnvironment(environmentToChange(view, caller, request.JobIds[0], r), r.EnvironmentChanges)
		if err != nil {
			return nil, err
		}
		contents = append(contents, blobOf(environment))
		r.EnvironmentBlob = contents[len(contents)-1].Sha256
	}
	r.Script, r.EnvironmentChanges = nil, nil
	return request, s.putBlobs(ctx, caller, contents)
}

func checkScript(script []byte) error {
	switch {
	case len(script) > rpc.MaxScriptBytes:
		return tooLarge("script", len(script), rpc.MaxScriptBytes)
	case !bytes.HasPrefix(script, []byte("#!")):
		return intake.Malformed("script", "the script does not begin with #! and an interpreter, such as #!/bin/bash")
	case jobinput.HasDOSInterpreterLine(script):
		return intake.Malformed("script", `the script's first line ends with \r\n, so its interpreter would not be found; use \n line breaks`)
	}
	return nil
}

func tooLarge(what string, size, limit int) error {
	return rpc.Refuse(connect.CodeInvalidArgument, rpc.ReasonTooLarge, what, fmt.Sprintf(
		"the %s has %d bytes; the limit is %d bytes (%d MiB)", what, size, limit, limit>>20))
}

// environmentToChange returns what the job's next attempt would have. It is empty for a caller who has not uploaded that: the result
// becomes the caller's upload.
func environmentToChange(view *fsm.View, caller *apiv1.Principal, id uint32, r *apiv1.RestartRequest) []byte {
	job := view.Job(id)
	pending := view.Attempt(id, job.GetStatus().GetAttempt()).GetRestart().GetPending()
	blob := view.Blob(cmp.Or(r.EnvironmentBlob, pending.GetEnvironmentBlob(), job.GetSpec().GetEnvironmentBlob()))
	isOwnJobs := r.EnvironmentBlob == "" && job != nil && job.Owner.GetUid() == caller.Uid
	if !isOwnJobs && !slices.Contains(blob.GetUids(), caller.Uid) {
		return nil
	}
	return blob.GetData()
}

// changeEnvironment applies RestartRequest.environment_changes.
func changeEnvironment(environment []byte, changes []string) ([]byte, error) {
	pairs := strings.FieldsFunc(string(environment), func(r rune) bool { return r == 0 })
	for _, change := range changes {
		name, _, isSet := strings.Cut(change, "=")
		if name == "" || strings.ContainsRune(change, 0) {
			return nil, intake.Malformed("environment_changes", "%.64q is neither NAME=value nor NAME", change)
		}
		pairs = slices.DeleteFunc(pairs, func(pair string) bool { return strings.HasPrefix(pair, name+"=") })
		if isSet {
			pairs = append(pairs, change)
		}
	}
	changed := []byte(strings.Join(pairs, "\x00") + "\x00") // never empty, because that would mean no change
	if len(changed) > rpc.MaxEnvironmentBytes {
		return nil, tooLarge("environment", len(changed), rpc.MaxEnvironmentBytes)
	}
	return changed, nil
}
