//go:build integration

package guests

import "github.com/muster-hpc/muster/e2e/harness/manualpage"

func checkSSH(l lab) {
	const ssh = "ssh -o BatchMode=yes -o StrictHostKeyChecking=no -o KexAlgorithms=curve25519-sha256 n1 "
	lines := quote(manualpage.Block(l.t, "nodes.md", "Restrict SSH to users with a job"))
	l.n1.run("groupadd -f admins; echo " + lines + " | sed '/^# the existing lines/r /etc/pam.d/sshd' >/tmp/sshd; cp /tmp/sshd /etc/pam.d/sshd")
	l.n1.wantParts("muster doctor host || true", "RemoveIPC")
	l.n1.run("printf 'RemoveIPC=no\nUserStopDelaySec=0\n' >>/etc/systemd/logind.conf; systemctl restart systemd-logind")
	for _, user := range []string{researcher, "visitor"} {
		l.head.as(user).run("mkdir -p .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cp .ssh/id_ed25519.pub .ssh/authorized_keys")
	}
	l.n1.run("echo 2 >/proc/sys/vm/drop_caches")

	j := l.startLongJob("--gres=accel:1", l.n1)
	l.login.run("srun --overlap --jobid=" + j.id + " touch /dev/shm/batches")
	l.head.as("visitor").wantParts("! "+ssh+"true", "has no job")
	l.login.wantParts(ssh+quote("cat /proc/self/cgroup; taskset -c 0,1 nproc; "+countAccelerators), "/job_"+j.id+".1/", "\n1\n1")
	l.n1.await("! loginctl list-users | grep researcher")
	l.n1.run("test -e /dev/shm/batches")
	j.wantUndisturbed("a login and a logout")

	l.login.run(ssh + "-tt 'setsid sleep 1001 & sleep 1002' </dev/null >/dev/null 2>&1 &")
	l.n1.await("pgrep -fx 'sleep 1002'")
	l.n1.run("systemctl daemon-reload; systemctl restart muster-agent")
	l.n1.want("pgrep -cfx 'sleep 100[12]'", "2")
	j.finish(0)
	l.n1.run("! pgrep -fx 'sleep 100[12]'")
	l.head.await("! pgrep -x ssh")
	l.login.wantParts("! "+ssh+"true", "has no job")
}
