//go:build integration

package guests

import (
	"fmt"
	"math"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// countAccelerators prints how many of the node's two devices can be opened.
const countAccelerators = `for device in /dev/tty4[01]; do (: >$device) 2>/dev/null && echo; done | wc -l`

func checkLimits(l lab) {
	l.login.want("exec 2>/dev/null\n"+l.procedure("Resource limits"), "unlimited\n131072\nunlimited")
	j := l.startLongJob("--gres=accel:1", l.n1)
	group := jobsCgroup + "/muster/n1/job_" + j.id + ".1"
	l.n1.want("cat /proc/"+j.pid+"/cgroup", "0::"+group+"/step_0/task_0")
	l.n1.want("cd /sys/fs/cgroup"+group+"; cat memory.max step_0/pids.max ../../../pids.max", fmt.Sprint(300<<20, "\n65536\nmax"))
	l.n1.run("! grep -az NOTIFY_SOCKET /proc/" + j.pid + "/environ")
	l.n1.want("for pid in $(pgrep muster-superv); do cat /proc/$pid/cgroup || true; done 2>/dev/null | sort -u", "0::"+jobsCgroup+"/supervisors")

	inJob := "srun -Q --overlap --jobid=" + j.id + " bash -c "
	l.n1.as(researcher).want("nproc; "+countAccelerators, "2\n2")
	l.login.want(inJob+quote("id -Gn; taskset -c 0,1 nproc; "+countAccelerators), "lab vision\n1\n1")
	l.login.want("srun -Q -w n1 --mem=100M bash -c "+quote(countAccelerators), "0")

	// A guest has no memory for 65,536 processes, so the step's limit is lowered.
	forker := l.submit("-w n1 --mem=100M --wrap " + quote("until [ -e /tmp/fork ]; do sleep 1; done; for i in $(seq 30); do sleep 60 & done"))
	l.n1.await("echo 20 >/sys/fs/cgroup" + jobsCgroup + "/muster/n1/job_" + forker.id + ".1/step_*/pids.max; pgrep -fx 'sleep 1'; touch /tmp/fork")
	forker.wantEnd("FAILED", 0)
	l.n1.as(researcher).wantParts("cat "+forker.output(), "Cannot fork")

	hog := l.submit("-w n1 --mem=50M --wrap 'exec tail /dev/zero'")
	hog.wantEnd("OUT_OF_MEMORY", 0)
	l.login.wantParts("! srun -w n1 --mem=50M tail /dev/zero", "Out Of Memory")
	j.wantUndisturbed("other jobs exceeded their limits")
	j.finish(0)
}

// checkAccounting compares sacct with what a task that holds 100 MiB has measured itself.
func checkAccounting(l lab) {
	j := l.submit("-w n1 --mem=300M --wrap " + quote(`srun bash -c 'sleep 4; timeout 6 dd if=/dev/zero of=/dev/null bs=100M
read -a stat </proc/$$/stat; echo $SECONDS $((stat[13] + stat[14] + stat[15] + stat[16])) >/tmp/elapsed'`))
	j.wantEnd("COMPLETED", 0)
	usage := l.login.run("sacct -nP --units=M -o ElapsedRaw,TotalCPU,MaxRSS -j "+j.id+".0 | tail -1") + " " + l.n1.run("cat /tmp/elapsed")
	l.t.Log(usage)
	var elapsed, cpuSeconds, memoryMiB, measured, ticks float64
	_, err := fmt.Sscanf(usage, "%f|00:%f|%fM %f %f", &elapsed, &cpuSeconds, &memoryMiB, &measured, &ticks)
	fatal.On(l.t, err)
	if math.Abs(elapsed-measured) > 3 || math.Abs(cpuSeconds-ticks/100) > 1 || memoryMiB < 100 || memoryMiB > 115 {
		l.t.Errorf("sacct has %v s, %v s of CPU and %v MiB; want %v, %v and 100", elapsed, cpuSeconds, memoryMiB, measured, ticks/100)
	}
	l.login.want("sacct -nPX -o User,Group,AllocCPUS -j "+j.id, "researcher|lab|1")
}

// makeImage writes tiny.sqsh, with BusyBox as its only program.
const makeImage = `mkdir -p image/bin; cp /bin/busybox image/bin; ln -sf busybox image/bin/sh; mksquashfs image tiny.sqsh -noappend -noD -quiet -no-progress`

// checkContainer runs one step under crun on n1 and under runc on n2, from images in the home directory.
func checkContainer(l lab) {
	l.n2.run("echo 'container-runtime: runc' >>/etc/muster/agent.yaml; muster host restart agent")
	l.login.run(makeImage)
	for _, image := range []string{"./tiny.sqsh", "./image"} {
		task := "test ! -e /usr/bin/dpkg && echo $(id -u) $(taskset 3 nproc) | tee /data/$SLURMD_NODENAME"
		l.login.want("srun -Q -N2 -w n1,n2 --container-mounts=/home/vision:/data --container-image="+image+" /bin/sh -c "+quote(task),
			researcherID+" 1\n"+researcherID+" 1")
		l.head.want("cd /export/vision; stat -c %U n1 n2; rm n1 n2", researcher+"\n"+researcher)
	}
	l.login.wantParts("! srun -w n1 --mem=100M --container-image=./tiny.sqsh /bin/sh -c 'exec dd if=/dev/zero of=/dev/null bs=300M count=1'", "Out Of Memory")
}

func checkQualification(l lab) {
	before := l.login.run("ls -A")
	l.login.want(`set -o pipefail; muster doctor --deep --nodes n1,n2 2>&1 | awk '$3 == "n[1-2]:" { print $2 "=" $1 }' | xargs`,
		"launch=ok cpus=ok memory=ok gpu=skipped gpu-denial=skipped hangs=ok storage=ok container=ok restart=ok")
	l.login.want("squeue -h; ls -A", before)
	l.awaitIdle()
}
