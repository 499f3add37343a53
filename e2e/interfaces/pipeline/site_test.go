package pipeline

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	submitJobs = "JobService/SubmitJobs"
	waitJob    = "WaitService/WaitJob"
	readLog    = "LogService/ReadLog"
)

// site is a cluster as one caller reaches it: through one controller, with one token.
type site struct {
	*cluster.Cluster
	t                      *testing.T
	address, token, caFile string
}

// newSite calls a follower, if there is one.
func newSite(t *testing.T, flags ...string) site {
	t.Helper()
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("needs curl")
	}
	c := cluster.Up(t, flags...)
	credentials := c.Vouch()
	s := site{Cluster: c, t: t, token: credentials.Token, caFile: filepath.Join(t.TempDir(), "ca.pem")}
	if err := os.WriteFile(s.caFile, credentials.CaPem, 0o644); err != nil {
		t.Fatal(err)
	}
	s.address = c.Process(s.follower()).Address
	return s
}

func (s site) follower() string {
	status := s.Status()
	for _, process := range status.Processes {
		if process.Role == "controller" && process.Name != status.Leader {
			return process.Name
		}
	}
	return status.Leader
}

func (s site) run(name string, test func(*testing.T, site)) {
	s.t.Run(name, func(t *testing.T) {
		s.t, s.Cluster = t, s.For(t)
		test(t, s)
	})
}

// withServiceToken returns the site as a service that acts for a user.
func (s site) withServiceToken(name, user string, flags ...string) site {
	s.t.Helper()
	s.token = s.Must(s.Dir, "muster", append([]string{"token", "create", name, "--user", user}, flags...)...)
	return s
}

type reply struct {
	status        int
	warning, body string
}

func (s site) curl(method, body string) *exec.Cmd {
	return exec.CommandContext(s.t.Context(), "curl", "--silent", "--show-error", "--noproxy", "*", "--cacert", s.caFile,
		"--max-time", fmt.Sprint(cluster.Slack(time.Minute).Seconds()), "--write-out", "\n%{http_code} %header{muster-warning}",
		"-H", "Authorization: Bearer "+s.token, "-H", "Content-Type: application/json", "-d", body,
		"https://"+s.address+"/muster.api.v1."+method)
}

func parseReply(output []byte) reply {
	text := string(output)
	last := strings.LastIndexByte(text, '\n')
	code, warning, _ := strings.Cut(text[last+1:], " ")
	status, _ := strconv.Atoi(code) // 0 if curl failed; the body then says why
	return reply{status: status, warning: warning, body: text[:max(last, 0)]}
}

func (s site) post(method, body string) reply {
	s.t.Helper()
	output, err := s.curl(method, body).CombinedOutput()
	if err != nil {
		s.t.Fatalf("curl %s: %v\n%s", method, err, output)
	}
	return parseReply(output)
}

// postInBackground starts a call. The channel gets its reply.
func (s site) postInBackground(method, body string) <-chan reply {
	done := make(chan reply, 1)
	command := s.curl(method, body)
	go func() {
		output, _ := command.CombinedOutput() // a failure shows as status 0
		done <- parseReply(output)
	}()
	return done
}

func decode[M proto.Message](t *testing.T, r reply, into M) M {
	t.Helper()
	if err := protojson.Unmarshal([]byte(r.body), into); err != nil || r.status != 200 {
		t.Fatalf("%+v: %v", r, err)
	}
	return into
}

// submit sends one job, given as the members of its JSON object.
func (s site) submit(format string, args ...any) *apiv1.SubmitResult {
	s.t.Helper()
	return decode(s.t, s.post(submitJobs, `{"jobs":[{`+fmt.Sprintf(format, args...)+`}]}`), &apiv1.SubmitJobsResponse{}).Results[0]
}

func (s site) sbatch(args ...string) string {
	s.t.Helper()
	return s.Must(s.Dir, "sbatch", append([]string{"--parsable"}, args...)...)
}

func (s site) wait(format string, args ...any) *apiv1.WaitJobResponse {
	s.t.Helper()
	return decode(s.t, s.post(waitJob, fmt.Sprintf(format, args...)), &apiv1.WaitJobResponse{})
}

func (s site) log(format string, args ...any) *apiv1.ReadLogResponse {
	s.t.Helper()
	return decode(s.t, s.post(readLog, fmt.Sprintf(format, args...)), &apiv1.ReadLogResponse{})
}

func (s site) job(id uint32) *apiv1.Job {
	s.t.Helper()
	return decode(s.t, s.post("JobService/GetJob", fmt.Sprintf(`{"jobId":%d}`, id)), &apiv1.GetJobResponse{}).Job
}

func wantRefusal(t *testing.T, r reply, status int, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if r.status != status || !strings.Contains(r.body, part) {
			t.Errorf("got %+v, want status %d and %q", r, status, part)
		}
	}
}

func (s site) deadline(bound time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(s.t.Context(), cluster.Slack(bound))
	s.t.Cleanup(cancel)
	return ctx
}
