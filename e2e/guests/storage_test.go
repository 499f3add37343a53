//go:build integration

package guests

import "fmt"

// checkStaleNFSCache writes checkpoints on the server, as another node's ranks would, after n1 has cached that they are missing or short.
func checkStaleNFSCache(l lab) {
	const (
		header = `printf '\x60\0\0\0\0\0\0\0%-96s' '{"optimizer.step":{"dtype":"U8","shape":[16],"data_offsets":[0,16]}}'`
		tensor = `printf %016d 0`
	)
	n1 := l.n1.as(researcher)
	dir := n1.run("cd /home; mktemp -d vision/stale.XXXX") + "/run"
	j := l.submit("-w n1 --checkpoint-dir=/home/" + dir + " /srv/stale.sbatch")
	attempt := 0
	wantResume := func(step string) {
		attempt++
		if got := l.n1.await(fmt.Sprintf("grep . /tmp/%s.resumed.%d", j.id, attempt)); got != "step "+step {
			l.t.Errorf("attempt %d resumed from %s, want step %s", attempt, got, step)
		}
	}
	onServer := "mkdir -p /export/" + dir + "; cd /export/" + dir + "; "
	requeue := "; scontrol requeue " + j.id + "; scontrol update JobId=" + j.id + " StartTime=now || true"
	wantResume("none")

	n1.run("test ! -e /home/" + dir)
	l.login.run(onServer + "(" + header + ";" + tensor + ") >step-1.safetensors" + requeue)
	wantResume("1")

	l.login.run(onServer + header + " >step-2.safetensors; " + header + " >step-3.safetensors")
	n1.run("ls /home/vision/stale.* >/dev/null; ls -l /home/" + dir + " | grep step-2")
	l.login.run(onServer + tensor + " >>step-2.safetensors")
	n1.want("stat -c %s /home/"+dir+"/step-2.safetensors", "104") // The cache is stale indeed.
	l.login.run("true" + requeue)
	wantResume("2")
	l.login.run("scancel " + j.id)

	// A user who has made a missing directory submits the job again.
	n1.run("test ! -e /home/" + dir + "/work")
	l.login.run(onServer + "mkdir work; ls /home/vision /home/vision/stale.* /home/" + dir)
	l.submit("-w n1 --chdir=/home/"+dir+"/work --wrap 'test ${PWD##*/} = work'").wantEnd("COMPLETED", 0)
}

// checkServerOutages stops the LDAP server, and meanwhile the NFS server for longer than the lease and the check of storage.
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
	l.head.run("systemctl stop nfs-server; scontrol release " + waiting.id + "; sleep 60; systemctl start nfs-server")
	j.wantUndisturbed("a restart of the NFS server, without LDAP")
	waiting.wantEnd("COMPLETED", 0)
	l.head.want("cat /export/vision/groups", "5000 5001")

	l.n2.run("systemctl restart muster-agent")
	j.wantUndisturbed("a restart of an agent, without LDAP")
	j.finish(0)
	l.awaitIdle()
}
