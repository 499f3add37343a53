//go:build integration

package nextstep

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"os"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// nodes are the two that train, and the spare.
var nodes = []string{"n1", "n2", "n3"}

// batchScript lacks the line that starts the ranks.
const batchScript = `#!/bin/bash
#SBATCH --nodes=2 --ntasks-per-node=1 --exclusive --output=train.out --open-mode=append
export MASTER_ADDR=$(scontrol show hostnames "$SLURM_JOB_NODELIST" | head -n 1) MASTER_PORT=29500 WORLD_SIZE=2
`

const tunedMuster = `
partitions: [{name: main, nodes: ALL, default: true}]
settings: {lease_ms: 2000, fence_window_ms: 1000}
`

func startMuster(r *trial) {
	flags := "--no-jobs"
	if r.settings == tuned {
		r.write("cluster.yaml", tunedMuster)
		flags += " --file=cluster.yaml"
	}
	first := r.site.Host("c1")
	tokens := first.Init(flags).Tokens
	for _, name := range []string{"c2", "c3"} {
		r.site.Host(name).Must("muster join " + tokens.Controller)
	}
	for _, name := range nodes {
		r.site.Host(name).Must("muster join " + tokens.Node)
	}
	r.write("job.sh", batchScript+"srun ./rank.sh\n")
	options := "--auto-resume --spares=1"
	if r.settings == declared {
		r.write("policy.yaml", "limits: {standstill: 30s}\n")
		options += " --policy=policy.yaml"
	}
	first.Must("sbatch " + options + " job.sh")
}

// slurmConf differs from that of slurmpeer.Start, whose nodes share one network and so have no link to cut.
const slurmConf = `ClusterName=peer
SlurmctldHost=c1
SlurmUser=root
StateSaveLocation=/run/state
SlurmdSpoolDir=/run/spool
ProctrackType=proctrack/linuxproc
NodeName=n[1-3]
PartitionName=main Nodes=ALL Default=YES
`

// tunedSlurm shortens cred_expire too, because a requeued job may not start before its old credentials have expired.
const tunedSlurm = `SlurmdTimeout=10
MessageTimeout=5
KillWait=5
AuthInfo=cred_expire=5
SchedulerParameters=sched_interval=1,batch_sched_delay=0,bf_interval=1
`

func startSlurm(r *trial) {
	path := cmp.Or(os.Getenv("MUSTER_TEST_SLURM_PATH"), "/usr/bin:/usr/sbin")
	_, err := slurmpeer.FindPrograms(path, append([]string{"sbatch", "srun", "scontrol", "sinfo"}, slurmpeer.Daemons...))
	fatal.On(r.t, err)
	r.site.Env = append(r.site.Env, "PATH="+path+":"+os.Getenv("PATH"), "SLURM_CONF="+r.path("slurm.conf"))
	conf := slurmConf
	if r.settings == tuned {
		conf += tunedSlurm
	}
	r.write("slurm.conf", conf)
	r.write("cgroup.conf", "CgroupPlugin=cgroup/v1\n")
	r.write("munge.key", rand.Text()+rand.Text())

	const munge = "mkdir /run/munge && munged --force --key-file=$PWD/munge.key --log-file=/run/munge/log --seed-file=/run/munge/seed"
	controller := r.site.Host("c1")
	controller.Must(munge)
	r.spawn("c1", "slurmctld -D", "c1.log")
	controller.Must("sinfo")
	for _, name := range nodes {
		r.site.Host(name).Must(munge)
		r.spawn(name, "slurmd -D", name+".log")
	}
	r.site.Eventually("Slurm's nodes are idle", func() bool { return controller.Must("sinfo -h -o %t,%D") == "idle,3" })
	// By itself, --requeue acts on a dead node but not on a failed task.
	r.write("job.sh", batchScript+"srun --kill-on-bad-exit ./rank.sh || scontrol requeue $SLURM_JOB_ID\n")
	controller.Must("sbatch --requeue job.sh")
}

func startFixedTorchrun(r *trial)   { startTorchrun(r, "2") }
func startElasticTorchrun(r *trial) { startTorchrun(r, "1:2") }

func startTorchrun(r *trial, size string) {
	const port = 29400
	line := fmt.Sprintf("$PYTHON -m torch.distributed.run --nnodes=%s --nproc-per-node=1 --max-restarts=3 "+
		"--rdzv-id=1 --rdzv-backend=c10d --rdzv-endpoint=n1:%d", size, port)
	if r.settings != defaults {
		r.site.Env = append(r.site.Env, "TORCH_DISABLE_SHARE_RDZV_TCP_STORE=1")
	}
	if r.settings == tuned {
		line += " --rdzv-conf=keep_alive_interval=1,last_call_timeout=3"
	}
	line += " --no-python ./rank.sh"
	r.spawn("n1", line, output)
	r.spawn("n2", line, output)
	if r.fault != deadNode {
		return // A spare would compete with two live nodes at the rendezvous, and cause one restart after another.
	}
	// The spare comes last, so that n1 has rank 0 and is never the victim: torchrun cannot lose its rendezvous store.
	r.site.Eventually("rank 1 has started", func() bool { return r.read("rank1") != "" })
	r.spawn("n3", line, output)
	r.site.Eventually("the spare has joined", func() bool {
		return r.site.Host("n3").Must(fmt.Sprintf("ss -Ht state established dport %d", port)) != ""
	})
}
