package sharing

import "testing"

func TestComponentsHaveTheirOwnPartitionNameAndTimeLimit(t *testing.T) {
	s := newSite(t)
	s.run("scontrol create PartitionName=cpu Nodes=n3 MaxTime=30 && scontrol create PartitionName=gpu Nodes=n[1-2]")
	const job = "-p gpu -J train -t20 -N2 : -p cpu -J feed -t10 -N1"
	s.prints("salloc -Q "+job+" srun --het-group=1 printenv SLURM_JOB_PARTITION SLURM_JOB_NAME SLURMD_NODENAME", "^cpu\nfeed\nn3\n$")
	s.prints("srun -p gpu -w n1 true : -p cpu printenv SLURM_JOB_PARTITION", "^cpu\n$")
	s.refuses("srun -p gpu -t40 true : -p cpu true", "partition cpu allows")
	s.refuses("srun -p gpu true : -p cpu -N2 true", "component 1")
	s.run("sbatch --wrap 'srun --het-group=1 sleep 1000' " + job)
	s.await("squeue -h -S i -o %P:%j:%l:%N", `^gpu:train:20:00:n\[1-2\]\ncpu:feed:10:00:n3\n$`)
	for _, line := range []string{"squeue -h -o %j -p cpu", "squeue -h -o %j -n feed", "sacct -nXP -s R -o jobname -r cpu"} {
		s.prints(line, "^feed\n$")
	}
	s.refuses("scontrol update TimeLimit=1 JobId=$(squeue -h -o %i -p cpu)", "has its own timelimit")
	s.await("squeue -hs -o %l", `(?m)^(9:\d\d|10:00)$`)
}

func TestPartitionKeys(t *testing.T) {
	s := newSite(t)
	s.run("scontrol create PartitionName=p Hidden=YES MaxCPUsPerNode=2 DenyQos=low AllowGroups=$(id -gn)")
	s.prints("scontrol show partition p", `AllowGroups=\w.* DenyQos=low(?s:.*)Hidden=YES(?s:.*)MaxCPUsPerNode=2 `)
	s.run("muster cluster export | muster apply --dry-run -f -")
	s.run("scontrol update PartitionName=p Nodes=n1")
	s.prints("sinfo -h --hide -o %R", "^main\n$")
	s.prints("sinfo -h --all -o %R", "^main\np\n$")
	s.run("srun -p p -c2 true")
	s.refuses("srun -p p -c3 true", "MaxCPUsPerNode")
	s.WaitState(patience, s.submit("-p p -c2"), "RUNNING")
	s.await("muster why "+s.submit("-p p"), "partition p has reached its limit of CPUs")
	s.WaitState(patience, s.submit("-w n2 --exclusive=user"), "RUNNING")
	s.await("muster why "+s.submit("-w n2"), "--exclusive=user keeps the jobs apart")
	s.run("sacctmgr -i add qos low")
	s.refuses("srun -p p -q low true", "Invalid qos")
}

func TestSmallCommands(t *testing.T) {
	s := newSite(t)
	s.run("scontrol update NodeName=n2 AvailableFeatures=burnin ActiveFeatures=burnin")
	s.prints("srun -C burnin printenv SLURMD_NODENAME", "^n2\n$")
	s.prints("srun -N2 -n4 --exclusive -m pack printenv SLURM_NODEID | sort", "^0\n0\n0\n1\n$")
	s.prints(`printf '#!/bin/sh\necho $0\n' >prog && chmod +x prog && srun -Q --bcast=copy ./prog`, "/copy\n$")

	id := s.run(`sbatch --parsable -t10 -o log --wrap 'echo $$ >pid; srun -n1 -c1 sleep 1000'`)
	s.await("cat pid", `\d`)
	s.prints("scontrol pidinfo $(cat pid)", "JobId="+id+` ends at .*\nJob remaining time is (5\d\d|600) seconds`)
	s.await("squeue --json", `"count": 1,\s*"used": 1`)
	s.run("scontrol notify " + id + " save now")
	s.await("cat log", "save now\n")
	s.run("scontrol update JobId=" + id + " Priority=7")
	s.prints("squeue -h -o %T:%Q", "^RUNNING:7\n$")
	s.run("scontrol requeuehold State=SpecialExit " + id)
	s.await("squeue -h -t SE -o %T", "SPECIAL_EXIT")
	s.run("scontrol release " + id)
	s.WaitState(patience, id, "RUNNING")

	s.run("sacctmgr -i add account lab GrpTRES=gres/gpu=3 && sacctmgr -i add user name=ME account=lab")
	s.WaitState(patience, s.submit("-A lab --gpus=2"), "RUNNING")
	s.prints("scontrol show assoc_mgr accounts=lab flags=assoc", `Account=lab UserName= (?s:.*)gres/gpu=3\(2\)`)
}
