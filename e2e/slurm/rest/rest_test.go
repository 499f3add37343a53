package rest

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/login"
)

var patience = cluster.Slack(30 * time.Second)

// site is a cluster with a server. anonymous has no token, and owner has one of the user who runs the test.
type site struct {
	*cluster.Cluster
	anonymous, owner caller
}

func TestSlurmREST(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed")
	}
	c := cluster.Up(t, "--controllers", "1", "--nodes", "2")
	url := startServer(t, c.Env)
	token := strings.TrimPrefix(c.Must(c.Dir, "scontrol", "token"), "SLURM_JWT=")
	for _, test := range []struct {
		name string
		run  func(*testing.T, site)
	}{
		{"AJobRunsAndIsAccounted", aJobRunsAndIsAccounted},
		{"ListingsAreTheDocumentsOfTheCommands", listingsAreTheDocumentsOfTheCommands},
		{"AccountsAreListed", accountsAreListed},
		{"ASignalDoesNotCancel", aSignalDoesNotCancel},
		{"ANodeIsDrainedAndResumed", aNodeIsDrainedAndResumed},
		{"MistakesHaveSlurmsStatusesAndNumbers", mistakesHaveSlurmsStatusesAndNumbers},
		{"CallersHaveOnlyTheirTokensRights", callersHaveOnlyTheirTokensRights},
		{"ATokenIsAJWTWhoseClaimsGrantNothing", aTokenIsAJWTWhoseClaimsGrantNothing},
		{"TLSWorksOnAHostWithoutAnAgent", tlsWorksOnAHostWithoutAnAgent},
		{"ALostClusterIsAGatewayError", aLostClusterIsAGatewayError}, // last: it stops the controller
	} {
		t.Run(test.name, func(t *testing.T) {
			anonymous := caller{t: t, url: url}
			test.run(t, site{Cluster: c.For(t), anonymous: anonymous, owner: anonymous.withToken(token)})
		})
	}
}

func (s site) describeJob(script, members string) string {
	return fmt.Sprintf(`{"job": {"script": %q, "current_working_directory": %q, %s}}`, "#!/bin/sh\n"+script, s.Dir, members)
}

func (s site) submit(as caller, script, members string) string {
	as.t.Helper()
	return strconv.Itoa(as.call(200, "POST", slurm+"/job/submit", s.describeJob(script, members)).JobID)
}

func (s site) waitForFile(name, want string) {
	s.Eventually(patience, name+" has "+want, func() bool {
		content, _ := os.ReadFile(filepath.Join(s.Dir, name)) // it may not exist yet
		return string(content) == want
	})
}

func (s site) createToken(t *testing.T, args ...string) (created login.Login) {
	t.Helper()
	if err := json.Unmarshal([]byte(s.Must(s.Dir, "muster", append([]string{"--json", "token", "create"}, args...)...)), &created); err != nil {
		t.Fatal(err)
	}
	return created
}

func aJobRunsAndIsAccounted(t *testing.T, s site) {
	request := s.describeJob("#SBATCH -J ignored\necho $WORD $1 $SLURM_NNODES", `"name": "first", "environment": ["WORD=hello"],
		"argv": ["run", "world"], "minimum_nodes": 2, "time_limit": {"set": true, "number": 5}, "standard_output": "first.out"`)
	submitted := s.owner.call(200, "POST", slurm+"/job/submit", request)
	if len(submitted.Warnings) != 1 || submitted.Warnings[0].Source != "job.script" {
		t.Errorf("want one warning of the ignored directive: %s", submitted.text)
	}
	id := strconv.Itoa(submitted.JobID)
	s.WaitState(patience, id, "COMPLETED")
	s.waitForFile("first.out", "hello world 2\n")
	user, now := submitted.Meta.Client.User, time.Now().Unix()
	for path, want := range map[string]int{
		slurm + "/jobs/?update_time=0&flags=DETAIL": 1,
		slurm + "/job/" + id:                        1,
		slurmdb + "/job/" + id:                      1,
		slurmdb + "/job/999999":                     0,
		slurmdb + "/jobs?job_name=other":            0,
		slurmdb + "/jobs?users=nobody":              0,
		slurmdb + "/jobs?job_name=other&job_name=first&skip_steps=true&start_time=now-1hour&users=" + user: 1,
		fmt.Sprint(slurmdb, "/jobs/?state=COMPLETED&start_time=", now-3600):                                1,
		fmt.Sprint(slurmdb, "/jobs/?state=FAILED&start_time=", now-3600):                                   0,
		fmt.Sprint(slurmdb, "/jobs?start_time=", now-7200, "&end_time=", now-3600):                         0,
	} {
		got := s.owner.get(path)
		if len(got.Jobs) != want || len(got.Warnings) != 1-want || (want == 1 && got.Jobs[0].Name != "first") {
			t.Errorf("%s: want %d jobs, and a warning if none: %s", path, want, got.text)
		}
	}
	for path, want := range map[string]string{
		"/slurm/v0.0.41/job/" + id:   `"minimum_switches":0`,
		"/slurm/v0.0.41/shares":      `"fairshare":{"factor":0`,
		"/slurm/v0.0.43/job/" + id:   `"stdout_expanded":"` + filepath.Join(s.Dir, "first.out"),
		"/slurmdb/v0.0.43/job/" + id: `"limit":{"set":false`,
		"/slurm/v0.0.44/jobs":        `"step_id":"entire"`,
		"/slurm/v0.0.44/jobs/state":  `{"job_id":"` + id + `","state":["`,
		"/slurm/v0.0.44/ping":        `"data_parser/v0.0.44"`,
	} {
		if got := s.owner.get(path).text; !strings.Contains(got, want) {
			t.Errorf("%s lacks %s: %s", path, want, got)
		}
	}
	if got := s.owner.call(200, "DELETE", slurm+"/job/"+id, ""); len(got.Warnings) != 1 {
		t.Errorf("cancelling a job that has ended must warn: %s", got.text)
	}
}

// memberOf returns a member of a document without its blanks.
func memberOf(t *testing.T, document, name string) string {
	t.Helper()
	var members map[string]json.RawMessage
	if err := json.Unmarshal([]byte(document), &members); err != nil {
		t.Fatal(err)
	}
	compact, err := json.Marshal(members[name])
	if err != nil {
		t.Fatal(err)
	}
	return string(compact)
}

func listingsAreTheDocumentsOfTheCommands(t *testing.T, s site) {
	nodes := s.owner.get(slurm + "/nodes/")
	if len(nodes.Nodes) != 2 {
		t.Fatalf("want 2 nodes: %s", nodes.text)
	}
	node := nodes.Nodes[1].Name
	if got := s.owner.get(slurm + "/node/" + node); len(got.Nodes) != 1 || got.Nodes[0].Name != node {
		t.Errorf("want node %s: %s", node, got.text)
	}
	s.Must(s.Dir, "scontrol", "create", "reservation", "reservationname=course", "starttime=now+1day", "duration=60", "users=nobody", "nodes="+node)
	partition := s.owner.get(slurm + "/partitions").Partitions[0].Name
	for entity, name := range map[string]string{"partition": partition, "reservation": "course"} {
		want := memberOf(t, s.Must(s.Dir, "scontrol", "--json", "show", entity, name), entity+"s")
		for _, path := range []string{"/" + entity + "s", "/" + entity + "/" + name} {
			if got := memberOf(t, s.owner.get(slurm+path).text, entity+"s"); got != want || !strings.Contains(got, name) {
				t.Errorf("%s:\n got %s\nwant %s", path, got, want)
			}
		}
	}
	if got := s.owner.get(slurm + "/ping/"); len(got.Pings) != 1 || got.Pings[0].Pinged != "UP" || !got.Pings[0].Primary {
		t.Errorf("want one primary that is up: %s", got.text)
	}
	if got := s.owner.get(slurm + "/diag"); got.Statistics["jobs_running"] == nil {
		t.Errorf("want statistics: %s", got.text)
	}
	id := s.submit(s.owner, "true", `"hold": true`)
	for ids, want := range map[string]int{id: 1, id + ",999999": 1, "999999": 0} {
		if got := s.owner.get(slurm + "/jobs/state/?job_id=" + ids); len(got.Jobs) != want {
			t.Errorf("want %d of the jobs %s: %s", want, ids, got.text)
		}
	}
	s.Must(s.Dir, "scancel", id)
	for path, want := range map[string]string{"licenses": "[]", "shares": `"name":"root"`} {
		if got := memberOf(t, s.owner.get(slurm+"/"+path).text, path); !strings.Contains(got, want) {
			t.Errorf("%s lack %s: %s", path, want, got)
		}
	}
}

func accountsAreListed(t *testing.T, s site) {
	s.Must(s.Dir, "sacctmgr", "-i", "add", "qos", "high")
	s.Must(s.Dir, "sacctmgr", "-i", "add", "account", "physics")
	s.Must(s.Dir, "sacctmgr", "-i", "add", "user", "daemon", "account=physics")
	for _, test := range []struct{ path, member, want string }{
		{"/qos/", "qos", `"name":"high"`},
		{"/qos/nosuch", "qos", `[]`},
		{"/accounts?WithCoordinators=true", "accounts", `"name":"physics"`},
		{"/account/physics", "accounts", `[{"name":"physics"`},
		{"/user/daemon", "users", `"default":{"account":"physics"`},
		{"/associations?user=daemon", "associations", `[{"account":"physics"`},
		{"/associations?cluster=other", "associations", `[]`},
	} {
		got := memberOf(t, s.owner.get(slurmdb+test.path).text, test.member)
		if !strings.Contains(got, test.want) || (test.want == "[]" && got != "[]") {
			t.Errorf("%s: want %s in %s", test.path, test.want, got)
		}
	}
	s.owner.call(400, "GET", slurmdb+"/associations?partition=main", "")
}

func aSignalDoesNotCancel(_ *testing.T, s site) {
	id := s.submit(s.owner, "trap 'echo signalled' USR1\necho ready\nwhile :; do sleep 0.1; done", `"standard_output": "signal.out"`)
	s.waitForFile("signal.out", "ready\n")
	s.WaitState(patience, id, "RUNNING")
	s.owner.call(400, "DELETE", slurm+"/job/"+id+"?sgnal=USR1", "")
	s.owner.call(200, "DELETE", slurm+"/job/"+id+"?signal=SIGUSR1&flags=BATCH_JOB", "")
	s.waitForFile("signal.out", "ready\nsignalled\n")
	s.WaitState(patience, id, "RUNNING")
	s.owner.call(200, "DELETE", slurm+"/job/"+id, "")
	s.WaitState(patience, id, "CANCELLED")
}

func aNodeIsDrainedAndResumed(t *testing.T, s site) {
	for _, test := range []struct{ body, want string }{
		{`{"state": ["DRAIN"], "reason": "link errors", "comment": null}`, "drained|link errors"},
		{`{"state": "RESUME"}`, "idle|none"},
	} {
		s.owner.call(200, "POST", slurm+"/node/n1", test.body)
		s.Eventually(patience, "the node is "+test.want, func() bool { return s.Must(s.Dir, "sinfo", "-h", "-n", "n1", "-o", "%T|%E") == test.want })
	}
}

func mistakesHaveSlurmsStatusesAndNumbers(t *testing.T, s site) {
	for _, test := range []struct {
		method, path, body string
		status, number     int
	}{
		{"GET", slurm + "/job/999999", "", 404, 2017},
		{"DELETE", slurm + "/job/999999", "", 404, 2017},
		{"GET", slurm + "/job/--help", "", 400, 9000},
		{"DELETE", slurm + "/job/%20", "", 400, 9000},
		{"DELETE", slurm + "/job/1?signal=LOUD", "", 400, 9000},
		{"DELETE", slurm + "/job/1?signal=", "", 400, 9000},
		{"GET", slurm + "/node/--help", "", 404, 2018},
		{"POST", slurm + "/node/nosuch", `{"state": ["RESUME"]}`, 404, 2018},
		{"POST", slurm + "/node/n1", `{"state": ["DRAIN"]}`, 400, 9001},
		{"POST", slurm + "/node/n1", `{"state": ["DRAIN"], "reason": "x", "gres": "gpu:1"}`, 400, 9001},
		{"GET", slurm + "/node/%20", "", 400, 9000},
		{"GET", slurm + "/reservation/%ff", "", 400, 9000},
		{"GET", slurmdb + "/jobs?cluster=other", "", 400, 9000},
		{"GET", slurm + "/partition/nosuch", "", 404, 2000},
		{"GET", slurm + "/reservation/nosuch", "", 404, 2053},
		{"GET", slurmdb + "/jobs?exit_code=1", "", 400, 9000},
		{"GET", slurmdb + "/jobs?start_time=soon", "", 400, 9000},
		{"POST", slurm + "/job/submit", "{", 400, 9001},
		{"POST", slurm + "/job/submit", s.describeJob("true", `"burst_buffer": "x"`), 400, 9001},
		{"POST", slurm + "/job/submit", s.describeJob("true", `"partition": "nosuch"`), 422, 2000},
		{"POST", slurm + "/job/submit", s.describeJob(strings.Repeat("#", 8<<20), `"hold": true`), 413, 9001},
	} {
		if got := s.owner.call(test.status, test.method, test.path, test.body); got.Errors[0].Number != test.number {
			t.Errorf("%s %s: want error %d: %s", test.method, test.path, test.number, got.text)
		}
	}
	s.owner.call(404, "GET", "/slurm/v0.0.39/ping", "")
	s.owner.call(405, "POST", slurm+"/nodes", "")
}

func callersHaveOnlyTheirTokensRights(t *testing.T, s site) {
	id := s.submit(s.owner, "true", `"hold": true`)
	job := slurm + "/job/" + id
	token := s.createToken(t, "guest", "--user", "nobody").Token
	guest := s.anonymous.withToken(token)

	s.anonymous.call(401, "GET", job, "")
	s.anonymous.with("-H", "X-SLURM-USER-NAME: root").call(401, "DELETE", job, "")
	s.anonymous.withToken("muster_wrong").call(401, "GET", job, "")
	s.owner.with("-H", "X-SLURM-USER-NAME: nobody").call(401, "GET", job, "")
	s.owner.with("-H", "Authorization: Bearer "+token).call(401, "GET", job, "")
	guest.call(403, "DELETE", job, "")
	guest.call(403, "POST", slurm+"/node/n1", `{"state": ["DRAIN"], "reason": "mine"}`)
	s.anonymous.withToken(s.createToken(t, "reader", "--role", "read-only").Token).call(403, "DELETE", job, "")
	s.WaitState(patience, id, "PENDING")

	own := s.submit(guest.with("-H", "X-SLURM-USER-NAME: nobody"), "true", `"hold": true`)
	if got := s.anonymous.with("-H", "Authorization: Bearer "+token).get(slurm + "/job/" + own); got.Jobs[0].UserName != "nobody" {
		t.Errorf("the job must be nobody's: %s", got.text)
	}
	s.Must(s.Dir, "muster", "token", "revoke", "--all", "--user", "nobody")
	guest.call(401, "GET", job, "")
}

func aTokenIsAJWTWhoseClaimsGrantNothing(t *testing.T, s site) {
	token := strings.TrimPrefix(s.Must(s.Dir, "scontrol", "token", "username=nobody", "lifespan=600"), "SLURM_JWT=")
	segments := strings.Split(token, ".")
	if len(segments) != 3 {
		t.Fatalf("the token has %d segments", len(segments))
	}
	var claims struct {
		Exp int64
		Sun string
	}
	text, err := base64.RawURLEncoding.DecodeString(segments[1])
	if err == nil {
		err = json.Unmarshal(text, &claims)
	}
	if left := claims.Exp - time.Now().Unix(); err != nil || claims.Sun != "nobody" || left < 500 || left > 600 {
		t.Errorf("the claims are %s: %v", text, err)
	}
	segments[1] = base64.RawURLEncoding.EncodeToString([]byte(`{"exp":9999999999,"sun":"root"}`))
	edited := s.anonymous.withToken(strings.Join(segments, "."))
	if user := edited.get(slurm + "/ping").Meta.Client.User; user != "nobody" {
		t.Errorf("a token with edited claims acts as %q", user)
	}

	direct, ca := s.createToken(t, "direct"), filepath.Join(t.TempDir(), "ca")
	if err := os.WriteFile(ca, []byte(direct.CAPEM), 0o600); err != nil {
		t.Fatal(err)
	}
	answer, err := exec.Command("curl", "-sS", "--noproxy", "*", "--cacert", ca, "-H", "Authorization: Bearer "+token, "--json", "{}",
		"https://"+direct.Controllers[0]+apiv1connect.TokenServiceGetCallerProcedure).CombinedOutput()
	if err != nil || !strings.Contains(string(answer), `"nobody"`) || !strings.Contains(string(answer), `"tokenId"`) {
		t.Errorf("the controller must accept the JWT itself: %v: %s", err, answer)
	}

	s.Must(s.Dir, "muster", "token", "revoke", token)
	edited.call(401, "GET", slurm+"/ping", "")
}

func tlsWorksOnAHostWithoutAnAgent(t *testing.T, s site) {
	borrowed := httptest.NewTLSServer(nil) // for its certificate of 127.0.0.1
	borrowed.Close()
	key, err := x509.MarshalPKCS8PrivateKey(borrowed.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	created, dir := s.createToken(t, "outside"), t.TempDir()
	write := func(name string, content []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	certificate := write("cert", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: borrowed.Certificate().Raw}))
	url := startServer(t, []string{"MUSTER_ROOT=" + dir, "MUSTER_TOKEN=" + created.Token},
		"--controllers", strings.Join(created.Controllers, ","), "--ca-file", write("ca", []byte(created.CAPEM)),
		"--tls-cert", certificate, "--tls-key", write("key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	if !strings.HasPrefix(url, "https://") {
		t.Fatalf("the server is at %s", url)
	}
	outside := caller{t: t, url: url}.with("--cacert", certificate)
	outside.withToken(created.Token).get(slurm + "/ping")
	outside.call(401, "GET", slurm+"/ping", "") // the server's own MUSTER_TOKEN is not lent
}

func aLostClusterIsAGatewayError(t *testing.T, s site) {
	impatient := s.owner
	impatient.url = startServer(t, s.Env, "--timeout", "1s")
	s.Dev("kill", s.Leader())
	if got := impatient.call(502, "GET", slurm+"/ping", ""); got.Errors[0].Number != 1800 {
		t.Errorf("want error 1800: %s", got.text)
	}
}
