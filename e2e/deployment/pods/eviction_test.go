package pods

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
)

// The first attempt waits for its notice and saves. The second prints what was saved.
const savingJob = `#!/bin/bash
#SBATCH --requeue --output=job.out --open-mode=append --mem=100
if [ -e saved ]; then echo "resumed from $(cat saved) as $(id -un), restart $SLURM_RESTART_COUNT"; exit; fi
echo > started
until [ -e "$MUSTER_NOTICE_FILE" ]; do sleep 0.1; done
echo step-7 > saved
exit 1
`

const poolClusterFile = `cluster_name: lab
partitions:
  - {name: main, nodes: ALL, default: true}
node_pools:
  - name: cpu
    max_nodes: 1
    shape: {cpus: 3, memory: 768M}
    release_timeout: 1s
    programs: {resume: DIR/resume, suspend: DIR/suspend}
`

func TestAnEvictedPodLetsItsJobsSaveAndIsReplaced(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "", "c0")
	r.write("resume", "#!/bin/sh\ncat \"$MUSTER_JOIN_TOKENS\" >> "+filepath.Join(r.site.Shared, "tokens")+"\n")
	r.write("suspend", "#!/bin/sh\necho \"$1\" >> "+filepath.Join(r.site.Shared, "released")+"\n")
	r.write("cluster.yaml", strings.ReplaceAll(poolClusterFile, "DIR", r.site.Dir))
	must(t, os.WriteFile(filepath.Join(r.site.Shared, "job.sh"), []byte(savingJob), 0o644))
	c0 := r.controllers[0]
	r.startControllers()
	job := c0.MustAs(hosts.OrdinaryUser, "sbatch --parsable job.sh")

	t.Log("The node has the pod's limits, and says what it does not enforce.")
	node := r.startRequestedPod(1)
	c0.mustPrint("sinfo -h -N -o '%c %m'", "3 768")
	if shown := c0.Must("muster nodes show cpu-1"); !strings.Contains(shown, "not enforced") {
		t.Errorf("the node names no limitation:\n%s", shown)
	}
	r.site.Eventually("the job runs", func() bool { return r.readShared("started") != "" })
	node.mustPrint("stat -c %a "+node.Layout.RunDir(), "755")
	node.checkTokenIsHidden()
	node.checkOrphanIsReaped()

	t.Log("The job saves within the grace period, and the pod exits without waiting for its end.")
	node.terminate()
	if r.readShared("saved") == "" {
		t.Fatalf("the pod exited before its job had saved:\n%s", node.log())
	}

	t.Log("The node is released and requested again, and the job resumes without a failure.")
	node.Wipe()
	node = r.startRequestedPod(2)
	r.site.Eventually("the job completes", func() bool {
		return c0.Must("sacct -XnP --duplicates -o state -j "+job+" | xargs") == "PREEMPTED COMPLETED"
	})
	if want := "resumed from step-7 as alice, restart 1"; !strings.Contains(r.readShared("job.out"), want) {
		t.Errorf("the job's output lacks %q:\n%s", want, r.readShared("job.out"))
	}

	t.Log("An idle pod exits long before its grace period ends.")
	node.terminate()
	r.site.Eventually("the node is released", func() bool { return r.readShared("released") == "cpu-1\ncpu-1\n" })
}

func TestAJobThatIgnoresItsNoticeIsPreemptedAtTheDeadline(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "cluster_name: lab\n", "c0", "c1", "c2")
	r.startControllers()
	c0 := r.controllers[0]
	node := r.newNodePod("n1", r.createNodeToken())
	node.arguments = "node --grace-period 15s"
	node.start()
	r.awaitReady(node)
	job := c0.MustAs(hosts.OrdinaryUser, "sbatch --parsable --requeue --mem=100 --wrap 'echo > started; sleep infinity'")
	r.site.Eventually("the job runs", func() bool { return r.readShared("started") != "" })

	idle := r.newNodePod("n2", r.createNodeToken())
	idle.arguments += " --agent-option cpus=1 --agent-option real-memory=1M" // too small for the job
	idle.start()
	r.awaitReady(idle)

	c0.terminate() // the token names this controller first
	node.terminate()
	r.site.Eventually("the job is requeued", func() bool {
		return r.controllers[1].Must("sacct -XnP --duplicates -o state -j "+job+" | xargs") == "PREEMPTED PENDING"
	})

	t.Log("An idle pod exits long before its grace period ends, although no controller answers.")
	r.controllers[1].Kill()
	r.controllers[2].Kill()
	idle.terminate()
}

// startRequestedPod is the provider: it starts a pod for the request with this number, counted from 1.
func (r *release) startRequestedPod(request int) *pod {
	r.t.Helper()
	r.site.Eventually("a node is requested", func() bool { return strings.Count(r.readShared("tokens"), "\n") >= request })
	name, token, _ := strings.Cut(strings.Split(r.readShared("tokens"), "\n")[request-1], " ")
	node := r.newNodePod(name, token)
	node.start()
	r.awaitReady(node)
	return node
}

func (p *pod) checkTokenIsHidden() {
	agent, _ := p.findProcess("muster-agent")
	environment, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", agent.PID))
	must(p.release.t, err)
	if strings.Contains(string(environment)+p.log(), "muster1.") {
		p.release.t.Error("the join token is in the agent's environment or in the log")
	}
}

// checkOrphanIsReaped leaves a process behind in the pod, as a command of `kubectl exec` can.
func (p *pod) checkOrphanIsReaped() {
	first, _ := p.findProcess("muster")
	must(p.release.t, exec.Command("nsenter", "--target", fmt.Sprint(first.PID), "--pid", "sh", "-c", "tail -f /dev/null &").Run())
	p.release.site.Eventually("the orphan runs", func() bool {
		_, found := p.findProcess("tail")
		return found
	})
	p.signal("tail", syscall.SIGKILL)
	p.release.site.Eventually("the orphan is reaped", func() bool {
		_, found := p.findProcess("tail")
		return !found
	})
}
