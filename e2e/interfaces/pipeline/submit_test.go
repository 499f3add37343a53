package pipeline

import (
	"fmt"
	"os/user"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const twoNodeScript = "#!/bin/sh\n#SBATCH -N2 --job-name=scripted --hold\ntrue\n"

func currentUser(t *testing.T) *user.User {
	t.Helper()
	me, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	return me
}

func minimalSubmission(t *testing.T, s site) {
	held := s.submit(`"idempotencyKey":"minimal","scriptText":"#!/bin/sh\ntrue\n","spec":{"hold":true}`)
	if spec := s.job(held.JobId).Spec; spec.WorkDir != currentUser(t).HomeDir || spec.Umask != 0o022 {
		t.Errorf("the defaults are %v", spec)
	}
	id := s.submit(`"idempotencyKey":"env","scriptText":"#!/bin/sh\necho $GREETING | cat\n","env":{"GREETING":"hello"},"spec":{"workDir":%q}`, s.Dir).JobId
	s.wait(`{"jobId":%d}`, id)
	if text := s.log(`{"jobId":%d}`, id).Text; text != "hello\n" {
		t.Errorf("the job printed %q", text)
	}
	wantRefusal(t, s.post(submitJobs, `{"jobs":[{"scriptText":"#!/bin/sh\n"}]}`), 400, "request_id")
}

func keysOfCommands(t *testing.T, s site) {
	submit := func(env string, args ...string) cluster.Outcome {
		return s.RunWith(cluster.Command{Name: "muster", Dir: s.Dir, Env: []string{env},
			Args: append([]string{"submit", "--idempotency-key", "run-7/task-3"}, args...)})
	}
	first := submit("TRY=1", "--parsable", "--wait", "--wrap", "exit 3")
	id := strings.TrimSpace(first.Stdout)
	if again := submit("TRY=2", "--wait", "--wrap", "exit 3"); first.Code != 3 || again.Code != 3 || again.Stdout != "Already submitted as job "+id+"\n" {
		t.Errorf("first %+v, then %+v", first, again)
	}
	if other := submit("TRY=3", "--wrap", "exit 4"); other.Code != 1 || !strings.Contains(other.Stderr, "belongs to job "+id) {
		t.Errorf("other work: %+v", other)
	}
}

func concurrentKeys(t *testing.T, s site) {
	var replies []<-chan reply
	for _, process := range s.Status().Processes {
		if process.Role != "controller" {
			continue
		}
		s.address = process.Address
		for range 2 {
			replies = append(replies, s.postInBackground(submitJobs, fmt.Sprintf(
				`{"jobs":[{"idempotencyKey":"race","scriptText":"#!/bin/sh\n","spec":{"hold":true,"submitHost":"host%d"}}]}`, len(replies))))
		}
	}
	ids, created := map[uint32]bool{}, 0
	for _, pending := range replies {
		result := decode(t, <-pending, &apiv1.SubmitJobsResponse{}).Results[0]
		ids[result.JobId] = true
		if !result.Repeated {
			created++
		}
	}
	if len(ids) != 1 || ids[0] || created != 1 {
		t.Errorf("jobs %v, of which %d are reported as new", ids, created)
	}
}

// Without its key the job is refused the second time, because its reservation is gone.
func keysOutrankValidation(t *testing.T, s site) {
	s.Must(s.Dir, "scontrol", "create", "reservation", "reservationname=later", "starttime=now+1hour", "duration=60", "nodes=n1",
		"users="+currentUser(t).Username)
	const keyed = `{"idempotencyKey":"reserved","scriptText":"#!/bin/sh\n","spec":{"reservation":"later","timeLimitS":60}}`
	first := decode(t, s.post(submitJobs, `{"jobs":[`+keyed+`]}`), &apiv1.SubmitJobsResponse{}).Results[0]
	if first.Refusal != nil {
		t.Fatal(first.Refusal)
	}
	s.Must(s.Dir, "scancel", fmt.Sprint(first.JobId))
	s.Must(s.Dir, "scontrol", "delete", "reservationname=later")
	mixed := fmt.Sprintf(`{"requestId":%q,"jobs":[{"scriptText":"#!/bin/sh\n","spec":{"reservation":"later","timeLimitS":60}},%s,`+
		`{"scriptText":"#!/bin/sh\n","spec":{"hold":true}},{"idempotencyKey":"new","scriptText":"#!/bin/sh\n","spec":{"hold":true}}]}`,
		client.NewRequestID(), keyed)
	results := decode(t, s.post(submitJobs, mixed), &apiv1.SubmitJobsResponse{}).Results
	if results[0].Refusal == nil || results[1].JobId != first.JobId || !results[1].Repeated || results[2].JobId == 0 {
		t.Errorf("first %v, then %v", first, results)
	}
	if again := s.submit(`"idempotencyKey":"new","scriptText":"#!/bin/sh\n","spec":{"hold":true}`); again.JobId != results[3].JobId {
		t.Errorf("a key of a mixed request named job %d, then %v", results[3].JobId, again)
	}
}

func directives(t *testing.T, s site) {
	applied := s.submit(`"idempotencyKey":"applied","scriptText":%q,"applyDirectives":true,"spec":{"name":"explicit"}`, twoNodeScript)
	if spec := s.job(applied.JobId).Spec; spec.Resources.NodesMin != 2 || !spec.Hold || spec.Name != "explicit" || len(applied.Warnings) > 0 {
		t.Errorf("%v: %v", applied, spec)
	}
	ignored := s.submit(`"idempotencyKey":"ignored","scriptText":%q,"spec":{"hold":true,"submitHost":"a","commandLine":"b"}`, twoNodeScript)
	if s.job(ignored.JobId).Spec.Resources.NodesMin != 0 || !strings.Contains(fmt.Sprint(ignored.Warnings), "#SBATCH") {
		t.Errorf("without the request: %v", ignored)
	}
	dos := s.submit(`"idempotencyKey":"dos","scriptText":%q,"spec":{"hold":true}`, "#!/bin/sh\r\ntrue\r\n")
	if !strings.Contains(fmt.Sprint(dos.Warnings), "line breaks") {
		t.Errorf("a script with DOS line breaks gets the warnings %q", dos.Warnings)
	}
	if silent := s.submit(`"idempotencyKey":"silent","scriptText":%q,"applyDirectives":false,"spec":{"hold":true}`, twoNodeScript); len(silent.Warnings) > 0 {
		t.Errorf("ignored on request: %v", silent)
	}
	for _, bad := range []string{"--nodez=2", "--comment=\x1b[2J"} {
		script := strings.ReplaceAll(fmt.Sprintf("%q", "#!/bin/sh\n#SBATCH "+bad+"\n"), `\x1b`, `\u001b`)
		if result := s.submit(`"idempotencyKey":"bad","scriptText":%s,"applyDirectives":true`, script); result.Refusal == nil {
			t.Errorf("%q: %v", bad, result)
		}
	}
	script := s.Script("two.sh", twoNodeScript)
	if out := s.Run(s.Dir, "sbatch", script); out.Code != 0 || out.Stderr != "" {
		t.Errorf("sbatch: %+v", out)
	}
	if out := s.Run(s.Dir, "muster", "submit", "--hold", script); out.Code != 0 || strings.Count(out.Stderr, "\n") != 1 || !strings.Contains(out.Stderr, "with sbatch") {
		t.Errorf("muster submit: %+v", out)
	}
}

func unknownFields(t *testing.T, s site) {
	const (
		wrong = `{"jobs":[{"idempotencyKey":"wrong","scriptText":"#!/bin/sh\n","env":{"A":"1"},"spec":{"hold":true,"resources":{"nodes":2}}}]}`
		path  = "jobs[0].spec.resources.nodes"
	)
	service := s.withServiceToken("strict", nonRootUser(t))
	wantRefusal(t, service.post(submitJobs, wrong), 400, path)
	wantRefusal(t, service.post("JobService/ListJobs", `{"filter":{"states":["RUNNING"]}}`), 400, "RUNNING", "filter.states[0]")
	if corrected := service.submit(`"idempotencyKey":"wrong","scriptText":"#!/bin/sh\n","spec":{"hold":true,"work_dir":"/"}`); corrected.JobId == 0 {
		t.Errorf("the refused request has had an effect: %v", corrected)
	}
	r := s.post(submitJobs, strings.Replace(wrong, `"wrong"`, `"lenient"`, 1))
	result := decode(t, r, &apiv1.SubmitJobsResponse{}).Results[0]
	if want := `ignored unknown field "` + path + `"`; result.JobId == 0 || r.warning != want || !slices.Contains(result.Warnings, want) {
		t.Errorf("with an agent's token: %+v", r)
	}
	if r := s.post("JobService/ListJobs", `{"filtre":{"active":true}}`); r.status != 200 || r.warning != `ignored unknown field "filtre"` {
		t.Errorf("a listing: %d, %q", r.status, r.warning)
	}
}

// nonRootUser names a user for service tokens.
func nonRootUser(t *testing.T) string {
	if me := currentUser(t); me.Uid != "0" {
		return me.Username
	}
	return "daemon"
}
