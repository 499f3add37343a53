//go:build integration

package packages

import (
	"fmt"
	"path/filepath"
	"testing"
)

const (
	jobsCgroup   = "/system.slice/muster-jobs.service"
	agentDropIns = "/run/systemd/system/muster-agent.service.d"
)

// longJob has a batch step and an srun step. It records each start, and its task runs until JOB.stop exists.
const longJob = `#!/bin/bash
#SBATCH --requeue --cpus-per-task=1 --mem=300M
echo start >>$SLURM_JOB_ID.starts
srun bash -c 'echo $$ >$SLURM_JOB_ID.pid; until [ -e $SLURM_JOB_ID.stop ]; do sleep 2; done'
`

// job is a running longJob.
type job struct {
	*guest
	id, pid string
}

func (g *guest) startJob() job {
	g.t.Helper()
	j := job{guest: g, id: g.run(asAlice("sbatch --parsable <<'END'\n" + longJob + "END"))}
	g.await("test -s " + j.file("pid"))
	j.pid = g.run("cat " + j.file("pid"))
	return j
}

func (j job) file(extension string) string { return "/home/alice/" + j.id + "." + extension }

// wantUndisturbed also starts a step, which needs an agent that has adopted the job.
func (j job) wantUndisturbed(after string) {
	j.t.Helper()
	j.t.Log("checking the job after " + after)
	j.run("kill -0 " + j.pid)
	j.want(asAlice("srun --overlap --jobid="+j.id+" whoami 2>/dev/null"), "alice")
	j.want("cat "+j.file("starts"), "start")
}

func (j job) finish(restarts int) {
	j.t.Helper()
	j.run("touch " + j.file("stop"))
	j.await("scontrol show job " + j.id + " | grep -E 'JobState=(COMPLETED|FAILED|NODE_FAIL|CANCELLED)'")
	wantContains(j.t, j.run("scontrol show job "+j.id), "JobState=COMPLETED", fmt.Sprintf("Restarts=%d ", restarts))
}

func mainPID(unit string) string { return "systemctl show --value -p MainPID " + unit }

// installInGuest boots a guest with the packages of the given versions in /srv/VERSION, and makes it a cluster with the first.
func installInGuest(t *testing.T, kernelOptions string, versions ...string) *guest {
	t.Helper()
	needGuest(t)
	files := t.TempDir()
	for _, version := range versions {
		buildPackages(t, filepath.Join(files, version), "FORMATS=deb", "VERSION="+version)
	}
	g := bootGuest(t, files, kernelOptions)
	g.run("cd /srv/" + versions[0] + "\n" + procedure(t, "Install a deb or rpm"))
	g.want("systemctl list-units --no-legend --state=active 'muster*'", "")
	g.want("systemd-analyze verify --man=no /usr/lib/systemd/system/muster-*.service", "")
	// Under emulation a lease keeper can take 15 s to start, which is longer than the default lease.
	g.run("echo 'settings: {lease_ms: 60000, lost_after_ms: 240000, prepare_timeout_ms: 240000}' >/srv/cluster.yaml")
	g.run("muster init -f /srv/cluster.yaml")
	g.want("find /etc/systemd/system -maxdepth 1 -name 'muster*'", "")
	return g
}

func TestSystemdKeepsJobsThroughRestartsAndUpgrades(t *testing.T) {
	g := installInGuest(t, "", "v1.0.0", "v1.0.1")
	g.want("stat -fc %T /sys/fs/cgroup", "cgroup2fs")
	g.runStage("limits", checkLimits)

	// One job lives through all of these stages, unless one fails.
	var j job
	runJobStage := func(name string, stage func(job)) {
		passed := g.runStage(name, func(g *guest) {
			if j.id == "" {
				j = g.startJob()
			}
			j.guest = g
			stage(j)
		})
		if !passed {
			j = job{}
			g.reset()
		}
	}
	runJobStage("agent restart", checkAgentRestart)
	runJobStage("confinement", checkConfinement)
	runJobStage("agent outages", checkAgentOutages)
	runJobStage("upgrade", checkUpgrade)
	runJobStage("completion", func(j job) { j.finish(0) })

	if !g.runStage("adoption", checkAdoption) {
		g.reset()
	}
	if !g.runStage("reboot", checkReboot) {
		g.reset()
	}
	g.runStage("removal", checkRemoval)
}

// reset clears what a failed stage has left, so that the later stages still say something.
func (g *guest) reset() {
	g.t.Helper()
	g.run("rm -rf " + agentDropIns + "; systemctl daemon-reload; systemctl restart muster-controller muster-agent")
	g.await("scancel --user alice; jobs=$(squeue --noheader); test -z \"$jobs\"")
}

func checkLimits(g *guest) {
	g.want(asAlice(procedure(g.t, "Resource limits"))+" 2>/dev/null", "unlimited\n131072\nunlimited")
}

func checkAgentRestart(j job) {
	j.run("systemctl restart muster-agent")
	j.wantUndisturbed("a restart of the agent")
}

func checkConfinement(j job) {
	group := jobsCgroup + "/muster/guest/job_" + j.id + ".1"
	j.want("cat /proc/"+j.pid+"/cgroup", "0::"+group+"/step_0/task_0")
	j.want("cat /sys/fs/cgroup"+group+"/memory.max", fmt.Sprint(300<<20))
	j.want("cat /sys/fs/cgroup"+jobsCgroup+"/pids.max", "max")
	j.want(asAlice("srun --overlap --jobid="+j.id+" taskset -c 0,1 nproc 2>/dev/null"), "1")
	j.run("! grep -az NOTIFY_SOCKET /proc/" + j.pid + "/environ")
	j.want("for pid in $(pgrep muster-superv); do cat /proc/$pid/cgroup || true; done 2>/dev/null | sort -u", "0::"+jobsCgroup+"/supervisors")

	hog := j.run(asAlice("sbatch --parsable --mem=50M --wrap 'exec tail /dev/zero'"))
	j.await("scontrol show job " + hog + " | grep JobState=OUT_OF_MEMORY")
	j.wantUndisturbed("another job ran out of memory")
}

func checkAgentOutages(j job) {
	j.run("systemctl daemon-reload; systemctl stop muster-agent")
	j.await("grep -x 0::" + jobsCgroup + "/supervisors /proc/$(pgrep muster-keeper)/cgroup")
	j.run("sleep 70; test -L /run/muster/agent.sock") // beyond the lease and the fence window
	j.run("systemctl start muster-agent")
	j.wantUndisturbed("the agent was stopped")

	crashed := j.run(mainPID("muster-agent"))
	j.run("kill -KILL " + crashed)
	j.await("test $(" + mainPID("muster-agent") + ") != " + crashed + "; systemctl is-active muster-agent")
	j.wantUndisturbed("a crash of the agent")

	j.run("! systemctl restart muster-jobs")
	j.run("kill $(" + mainPID("muster-jobs") + "); systemctl restart muster-agent")
	j.wantUndisturbed("the main process of the jobs' unit was killed")
}

func checkUpgrade(j job) {
	daemons := mainPID("muster-agent") + "; " + mainPID("muster-controller")
	before := j.run(daemons)
	j.run("cd /srv/v1.0.1\n" + procedure(j.t, "Install a deb or rpm"))
	j.want(daemons, before)
	wantContains(j.t, j.run("muster version"), "v1.0.1")
	j.wantUndisturbed("the running agent's files were replaced")

	j.run("cd /srv/v1.0.1\n" + procedure(j.t, "Upgrade a package"))
	j.await("muster nodes show guest | grep -F v1.0.1; muster cluster status | grep -F v1.0.1")
	j.wantUndisturbed("the upgrade")
}

// checkAdoption starts a job as agents without a unit for jobs do: at the top of the hierarchy, with supervisors in the agent's unit.
func checkAdoption(g *guest) {
	const restart = "; systemctl daemon-reload; systemctl restart muster-agent"
	g.run("mkdir " + agentDropIns + "; printf '[Service]\nEnvironment=\nLimitMEMLOCK=64K\n' >" + agentDropIns + "/old.conf" + restart)
	j := g.startJob()
	group := "/muster/guest/job_" + j.id + ".1"
	g.want("cat /proc/"+j.pid+"/cgroup", "0::"+group+"/step_0/task_0")
	g.run("grep 'locked memory *unlimited' /proc/" + j.pid + "/limits") // the agent raised it
	g.run("rm -r " + agentDropIns + restart)
	j.wantUndisturbed("the switch to a unit for jobs")
	wantContains(g.t, g.run(asAlice("srun --overlap --jobid="+j.id+" cat /proc/self/cgroup")), "0::"+group+"/step_")
	j.finish(0)
	g.await("test ! -e /sys/fs/cgroup" + group)
}

func checkReboot(g *guest) {
	g.run("systemctl stop muster-controller; systemctl restart muster-agent; systemctl start muster-controller")
	j := g.startJob()
	g.reboot()
	g.await("test $(wc -l <" + j.file("starts") + ") = 2")
	j.finish(1)
	g.want("systemctl list-units --no-legend --state=failed 'muster*'", "")
}

func checkRemoval(g *guest) {
	g.await("! pgrep -f '[s]upervisor /var/lib/muster'")
	g.run(procedure(g.t, "Remove a package"))
	g.want("systemctl list-units --no-legend --state=active muster-agent.service muster-controller.service", "")
	g.run("test ! -L /usr/bin/sbatch; test -s /etc/muster/agent.yaml")
	g.run("cd /srv/v1.0.1\n" + procedure(g.t, "Install a deb or rpm") + "muster init")
	g.await("scontrol show job 1 | grep JobState=COMPLETED")
	g.startJob().finish(0)
}

// With cgroup v1, a reload moves the processes of a unit without Delegate=yes back into that unit's cgroups.
func TestSystemdKeepsJobsConfinedWithCgroupV1(t *testing.T) {
	g := installInGuest(t, "systemd.unified_cgroup_hierarchy=0", "v1.0.0")
	j := g.startJob()
	g.run("systemctl daemon-reload; systemctl restart muster-agent")
	j.wantUndisturbed("a reload and a restart of the agent")
	step := ":/muster/guest/job_" + j.id + ".1/step_0"
	wantContains(t, g.run("cat /proc/"+j.pid+"/cgroup"), "name=systemd:"+jobsCgroup+"/supervisors", "memory"+step, "devices"+step, "pids"+step)
	j.finish(0)
}
