//go:build integration

package guests

import "fmt"

// These commands print the two parts of a checkpoint.
const (
	safetensorsHeader = `printf '\x60\0\0\0\0\0\0\0%-96s' '{"optimizer.step":{"dtype":"U8","shape":[16],"data_offsets":[0,16]}}'`
	safetensorsData   = `printf %016d 0`
)

// resumingJob is a running testdata/stale.sbatch. The test writes its checkpoints on the server, as another node's ranks would.
type resumingJob struct {
	job
	node guest
	// dir is relative to /home on the nodes, and to /export on the server. It does not exist at first.
	dir     string
	attempt int
}

func (l lab) startResumingJob(node guest) *resumingJob {
	dir := node.as(researcher).run("cd /home; mktemp -d vision/stale.XXXX") + "/run"
	j := l.submit("-w " + node.name + " --mem=100M --checkpoint-dir=/home/" + dir + " /srv/stale.sbatch")
	return &resumingJob{job: j, node: node, dir: dir, attempt: 1}
}

func (j *resumingJob) onServer(script string) {
	j.t.Helper()
	j.login.run("mkdir -p /export/" + j.dir + "; cd /export/" + j.dir + "; " + script)
}

func (j *resumingJob) requeue() {
	j.t.Helper()
	j.login.run("scontrol requeue " + j.id + "; scontrol update JobId=" + j.id + " StartTime=now || true")
	j.attempt++
}

func (j *resumingJob) wantResume(step string) {
	j.t.Helper()
	if got := j.node.await(fmt.Sprintf("grep . /tmp/%s.resumed.%d", j.id, j.attempt)); got != "step "+step {
		j.t.Errorf("attempt %d resumed from %s, want step %s", j.attempt, got, step)
	}
}

// checkStaleNFSCache saves checkpoints after n1 has cached that they are missing or short.
func checkStaleNFSCache(l lab) {
	n1, j := l.n1.as(researcher), l.startResumingJob(l.n1)
	j.wantResume("none")

	n1.run("test ! -e /home/" + j.dir)
	j.onServer("(" + safetensorsHeader + ";" + safetensorsData + ") >step-1.safetensors")
	j.requeue()
	j.wantResume("1")

	j.onServer(safetensorsHeader + " >step-2.safetensors; " + safetensorsHeader + " >step-3.safetensors")
	n1.run("ls /home/vision/stale.* >/dev/null; ls -l /home/" + j.dir + " | grep step-2")
	j.onServer(safetensorsData + " >>step-2.safetensors")
	n1.want("stat -c %s /home/"+j.dir+"/step-2.safetensors", "104") // The cache is stale indeed.
	j.requeue()
	j.wantResume("2")
	l.login.run("scancel " + j.id)

	// A user who has made a missing directory submits the job again.
	n1.run("test ! -e /home/" + j.dir + "/work")
	j.onServer("mkdir work; ls /home/vision /home/vision/stale.* /home/" + j.dir)
	l.submit("-w n1 --chdir=/home/"+j.dir+"/work --wrap 'test ${PWD##*/} = work'").wantEnd("COMPLETED", 0)
}

// checkServerOutages stops the LDAP server, and meanwhile the NFS server for longer than the lease and the check of storage.
// A running job starts a step in that time.
func checkServerOutages(l lab) {
	j := l.startLongJob("--checkpoint-dir=/home/vision/outage", l.n1, l.n2)
	waiting := l.submit("--hold -w n2 --mem=100M --wrap 'id -G >/home/vision/groups'")
	l.head.run("systemctl stop slapd")
	l.t.Cleanup(func() {
		l.head.run("systemctl start slapd")
		l.runOnAll("systemctl restart sssd")
	})
	// n1 is left with sssd's offline cache, and n2 with nothing.
	l.n2.run("systemctl stop sssd; rm /var/lib/sss/{db,mc}/*; systemctl start sssd; ! id researcher")
	l.head.run("systemctl stop nfs-server; scontrol release " + waiting.id)
	j.requestStep()
	l.head.run("sleep 60; systemctl start nfs-server")
	j.wantStep()
	waiting.wantEnd("COMPLETED", 0)
	l.head.want("cat /export/vision/groups", "5000 5001")

	l.n2.run("systemctl restart muster-agent")
	j.wantUndisturbed("a restart of an agent, without LDAP")
	j.finish(0)
	l.awaitIdle()
}
