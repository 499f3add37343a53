//go:build integration

package guests

import "strings"

const (
	jobsCgroup   = "/system.slice/muster-jobs.service"
	agentDropIns = "/run/systemd/system/muster-agent.service.d"
)

func mainPID(unit string) string { return "systemctl show --value -p MainPID " + unit }

func checkUpgrade(l lab) {
	j := l.startLongJob("", l.n1, l.n2)
	l.head.wantParts("muster cluster upgrade", releaseCommit(l.t))
	daemons := mainPID("muster-agent muster-controller")
	l.runOnAll("cd /srv/current; before=$(" + daemons + ")\n" + l.procedure("Install a deb or rpm") + `test "$before" = "$(` + daemons + `)"`)
	j.wantUndisturbed("the running daemons' files were replaced")
	for _, g := range l.guests() {
		g.run("cd /srv/current\n" + l.procedure("Upgrade a package") + "sync")
		l.head.await("muster nodes show " + g.name + " | grep -F " + currentVersion)
	}
	l.head.wantParts("muster cluster upgrade finalize; muster cluster status", currentVersion)
	j.wantUndisturbed("the upgrade")
	j.finish(0)
}

func checkAgentOutages(l lab) {
	n1, j := l.n1, l.startLongJob("", l.n1)
	n1.want("systemd-analyze verify --man=no /usr/lib/systemd/system/muster-*.service", "")
	n1.run("systemctl daemon-reload; systemctl stop muster-agent")
	n1.await("grep -x 0::" + jobsCgroup + "/supervisors /proc/$(pgrep muster-keeper)/cgroup")
	n1.run("sleep 40; test -L /run/muster/agent.sock") // beyond the lease and the fence window
	n1.run("systemctl start muster-agent")
	j.wantUndisturbed("the agent was stopped")

	crashed := n1.run(mainPID("muster-agent"))
	n1.run("kill -KILL " + crashed)
	n1.await("test $(" + mainPID("muster-agent") + ") != " + crashed + "; systemctl is-active muster-agent")
	j.wantUndisturbed("a crash of the agent")

	n1.run("! systemctl restart muster-jobs")
	n1.run("kill $(" + mainPID("muster-jobs") + "); systemctl restart muster-agent")
	j.wantUndisturbed("the main process of the jobs' unit was killed")
	j.finish(0)
}

// checkAdoption starts a job as agents without a unit for jobs do: at the top of the hierarchy, with supervisors in the agent's unit.
func checkAdoption(l lab) {
	const restart = "; systemctl daemon-reload; systemctl restart muster-agent"
	l.n1.run("mkdir " + agentDropIns + "; printf '[Service]\nEnvironment=\nLimitMEMLOCK=64K\n' >" + agentDropIns + "/old.conf" + restart)
	j := l.startLongJob("", l.n1)
	group := "/muster/n1/job_" + j.id + ".1"
	l.n1.want("cat /proc/"+j.pid+"/cgroup", "0::"+group+"/step_0/task_0")
	l.n1.run("grep 'locked memory *unlimited' /proc/" + j.pid + "/limits") // the agent raised it
	l.n1.run("rm -r " + agentDropIns + restart)
	j.wantUndisturbed("the switch to a unit for jobs")
	l.login.wantParts("srun --overlap --jobid="+j.id+" cat /proc/self/cgroup", "0::"+group+"/step_")
	j.finish(0)
	l.n1.await("test ! -e /sys/fs/cgroup" + group)
}

// checkReboot first restarts the daemons of head in the wrong order.
func checkReboot(l lab) {
	j := l.startLongJob("", l.n1)
	l.head.run("systemctl stop muster-controller; systemctl restart muster-agent; systemctl start muster-controller")
	l.n1.run("systemd-run --on-active=1 --timer-property=AccuracySec=100ms systemctl reboot")
	l.head.await("test $(wc -l </export/researcher/" + j.id + ".starts) = 2")
	j.finish(1)
	l.login.wantParts("sacct -XnP --duplicates -o state -j "+j.id, "PREEMPTED")
	l.n1.want("systemctl list-units --no-legend --state=failed 'muster*'", "")
}

// With cgroup v1, a reload moves the processes of a unit without Delegate=yes back into that unit's cgroups.
func checkCgroupV1(l lab) {
	l.n2.run("sync")
	l.n2.control(powerOff)
	l.n2.powerOn("systemd.unified_cgroup_hierarchy=0")
	// A job that is placed before the node has joined again starts only in its second attempt.
	l.n2.await("journalctl -b -t muster-agent | grep msg=joined")
	j := l.startLongJob("", l.n2)
	l.n2.run("systemctl daemon-reload; systemctl restart muster-agent")
	j.wantUndisturbed("a reload and a restart of the agent")
	step := ":/muster/n2/job_" + j.id + ".1/step_0"
	l.n2.wantParts("cat /proc/"+j.pid+"/cgroup", "name=systemd:"+jobsCgroup+"/supervisors", "memory"+step, "devices"+step, "pids"+step)
	j.finish(0)
}

// checkRemoval leaves n2 without Muster, so it is the last stage that uses that guest.
func checkRemoval(l lab) {
	elsewhere := l.startLongJob("", l.n2)
	l.head.await("pgrep -f 'muster-superviso[r] watch'") // It is idle, but a witness of n2.
	earlier := l.submit("-w head --wrap true")
	earlier.wantEnd("COMPLETED", 0)
	if output := l.head.run(l.procedure("Remove a package")); strings.Contains(output, "may still be running") {
		l.t.Errorf("the removal from an idle node says:\n%s", output)
	}
	l.head.want("systemctl list-units --no-legend --state=active 'muster*'; pgrep -l muster || true", "")
	l.head.run("test ! -L /usr/bin/sbatch; test -s /etc/muster/agent.yaml")
	l.head.run("cd /srv/current\n" + l.procedure("Install a deb or rpm") + "muster init")
	earlier.wantEnd("COMPLETED", 0)
	l.login.want("srun -Q -w head whoami", researcher)

	l.n2.wantParts(l.procedure("Remove a package"), "may still be running")
	l.n2.run("kill -0 " + elsewhere.pid) // The script cannot be asked for another step, because srun is gone.
}
