package roles

import (
	"context"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// server answers with its argument, and with an error while the file "sick.PORT" exists.
const server = `#!/usr/bin/env python3
import http.server, os, sys, time
port = os.environ["MUSTER_PORT"]
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(503 if os.path.exists("sick." + port) else 200)
        self.end_headers()
        self.wfile.write(sys.argv[1].encode())
if os.path.exists("sick." + port):
    os.remove("sick." + port)
time.sleep(0.5)
http.server.ThreadingHTTPServer(("", int(port)), Handler).serve_forever()
`

func upWithServer(t *testing.T, nodes string) (*cluster.Cluster, string) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	c := cluster.Up(t, "--controllers=1", "--nodes="+nodes, "--timing=production")
	return c, c.Script("server", server)
}

func get(address string) (string, error) {
	answer, err := (&http.Client{Timeout: cluster.Slack(10 * time.Second)}).Get("http://" + address)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	return string(body), err
}

// keepAsking looks the addresses up and asks each, again and again, until the function that it returns is called.
func (j *job) keepAsking(name string) (stop func()) {
	ctx, cancel := context.WithCancel(j.t.Context())
	var client sync.WaitGroup
	client.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
			role, _ := j.status(name)
			if role.GetReady() < role.GetWanted() {
				j.t.Errorf("too few replicas are ready: %v", role)
				return
			}
			for _, replica := range slices.DeleteFunc(role.GetReplicas(), func(r *apiv1.ReplicaStatus) bool { return r.Address == "" }) {
				if _, err := get(replica.Address); err != nil {
					j.t.Errorf("a request was lost: %v", err)
					return
				}
			}
		}
	})
	return sync.OnceFunc(func() { cancel(); client.Wait() })
}

func (j *job) expectAnswers(name, want string) {
	j.t.Helper()
	for _, replica := range j.await("the role has settled", name, isSettled).Replicas {
		if got, err := get(replica.Address); got != want {
			j.t.Errorf("replica %d answers %q (%v), want %q", replica.Id, got, err, want)
		}
	}
}

func TestAServiceLosesNoRequestInUpdatesAndADrain(t *testing.T) {
	t.Parallel()
	c, program := upWithServer(t, "3")
	j := submit(t, c, exportPath(t), "-J", "api", "-N2", "--service", "--ready=http:/", "--stop-grace=3s", "--wrap", "srun "+program+" old")
	j.mustRole("wait", "api")
	stop := j.keepAsking("api")
	defer stop()

	if bad := j.role("update", "api", "--", "./no-such-program"); bad.Code == 0 || !strings.Contains(bad.Stderr, "no-such-program") {
		t.Errorf("an update to a program that does not exist: %+v", bad)
	}
	j.expectAnswers("api", "old")
	j.mustRole("update", "api", "--", program, "new")
	j.expectAnswers("api", "new")

	drained := j.await("it has settled", "api", isSettled).Replicas[1].NodeList
	c.Must(c.Dir, "scontrol", "update", "nodename="+drained, "state=drain", "reason=test")
	j.await("the replica has moved", "api", func(role *apiv1.RoleStatus) bool { return isSettled(role) && role.Replicas[1].NodeList != drained })
	j.expectAnswers("api", "new")
	if full := j.role("update", "api"); full.Code == 0 || !strings.Contains(full.Stderr, "--spares") {
		t.Errorf("an update without a free node: %+v", full)
	}
}

func TestAFailingProbeRestartsOnlyTheRoleThatAsks(t *testing.T) {
	t.Parallel()
	c, program := upWithServer(t, "3")
	j := submit(t, c, exportPath(t), c.Script("job", `#!/bin/bash
#SBATCH -J work
#SBATCH hetjob
#SBATCH -J patient --service --ready=http:/ --restart-scope=replica
#SBATCH hetjob
#SBATCH -J strict --service --ready=http:/ --restart-scope=replica --restart-unready=2s
srun --role=patient `+program+` 1 &
srun --role=strict `+program+` 2 &
until [ -e done ]; do sleep 0.2; done
`))
	j.mustRole("wait", "patient", "strict")
	patient, strict := j.await("ready", "patient", isSettled).Replicas[0], j.await("ready", "strict", isSettled).Replicas[0]
	sickness := func(r *apiv1.ReplicaStatus) string {
		return filepath.Join(c.Dir, "sick."+r.Address[strings.LastIndex(r.Address, ":")+1:])
	}
	fatal.On(t, os.WriteFile(sickness(patient), nil, 0o644))
	j.await("the address is withdrawn", "patient", func(role *apiv1.RoleStatus) bool { return role.Ready == 0 })
	fatal.On(t, os.WriteFile(sickness(strict), nil, 0o644))
	j.awaitNewStep("strict", strict)
	fatal.On(t, os.Remove(sickness(patient)))
	if back := j.await("it is ready again", "patient", isSettled).Replicas[0]; back.GetStepId() != patient.GetStepId() {
		t.Errorf("a replica that has not asked for it was restarted: %v", back)
	}
	fatal.On(t, os.WriteFile(filepath.Join(c.Dir, "done"), nil, 0o644))
	c.WaitState(cluster.Slack(time.Minute), j.id, "COMPLETED")
}

func TestByDefaultAServersCrashEndsTheAttempt(t *testing.T) {
	t.Parallel()
	c, program := upWithServer(t, "2")
	j := submit(t, c, exportPath(t), "-J", "work", ":", "-J", "api", "--service", "--ready=tcp", c.Script("job", "#!/bin/bash\nsrun --role=api "+program+" 1 &\nsleep 600\n"))
	j.crash(j.await("it is ready", "api", isSettled).Replicas[0])
	c.WaitState(cluster.Slack(time.Minute), j.id, "FAILED")
	if wait := j.role("wait", "api"); wait.Code == 0 || !strings.Contains(wait.Stderr, "replica 0 of the service api") {
		t.Errorf("a wait for the service of a job that has failed: %+v", wait)
	}
}

func TestAScriptThatIsAServiceRestartsAndOthersWaitForIt(t *testing.T) {
	t.Parallel()
	c, program := upWithServer(t, "1")
	j := submit(t, c, exportPath(t), "-J", "api", "--service", "--ready=tcp", "--auto-resume", "--wrap", "exec "+program+" 1")
	user := submit(t, c, exportPath(t), "-d", "afterready:"+j.id, "--wrap", "muster role addresses --job "+j.id+" api")
	c.WaitState(cluster.Slack(time.Minute), user.id, "COMPLETED")
	for attempt := uint32(1); attempt <= 2; attempt++ {
		if address := j.await("it is ready", "api", isSettled).Replicas[0].Address; attempt == 1 && !strings.Contains(user.output(), address) {
			t.Errorf("the other job has found %q, want %s", user.output(), address)
		}
		c.Must(c.Dir, "scancel", "--batch", "--signal=SEGV", j.id)
		c.Eventually(cluster.Slack(time.Minute), "it serves again", func() bool {
			role, now := j.status("api")
			return now == attempt+1 && role.IsReady
		})
	}
}
