# The cases of `muster bench growth`. Each runs on a fresh cluster with N = size, and on another with N ten times that.
# The scripts are bash, with the functions of growth.sh. A case's setup runs first, and then its cells in their order.
#
#   via        the interface: slurm, muster, json, grpc, rest, python or console
#   prepare    a script that runs before the cell, and is not timed
#   run        the script that is timed
#   prints     the text whose occurrences in the output are counted in PRINTED; by default the end of a line
#   check      a script that succeeds only if the work was done; by default ((PRINTED == N))
#   peer       Slurm runs the cell too, with --slurm
#   exception  why the cell may grow by more than the target

- case: jobs
  size: 1000
  setup: queue $N trial --hold | shuffle >ids
  cells:
    - {cell: squeue, via: slurm, peer: true, run: squeue, prints: trial}
    - {cell: squeue-ids, via: slurm, peer: true, run: 'squeue -h -j $(joined , <ids)'}
    - {cell: scontrol-show, via: slurm, peer: true, run: scontrol show job, prints: JobName=trial}
    - {cell: sacct, via: slurm, run: 'sacct -X -j $(joined , <ids)', prints: trial}
    - {cell: sprio, via: slurm, run: sprio -h, check: ((PRINTED >= N))}
    - {cell: muster-jobs, via: muster, run: muster jobs, prints: trial}
    - {cell: list-json, via: json, run: 'json JobService/ListJobs {}', prints: '"trial"'}
    - {cell: list-grpc, via: grpc, run: grpc JobService/ListJobs, prints: "\x05trial"}
    - {cell: list-rest, via: rest, run: rest /slurm/v0.0.42/jobs, prints: '"trial"'}
    - {cell: overview, via: console, run: page /, prints: </main>, check: ((PRINTED == 1))}
    - {cell: page, via: console, run: 'page "/jobs?sort=-gpus&name=trial"', prints: '>trial<', check: ((PRINTED > 0))}
    - cell: update
      via: slurm
      peer: true
      run: scontrol update jobid=$(joined , <ids) timelimit=5
      check: lines $N grep -x 5:00 <(named trial -o %l)
    - {cell: backup, via: muster, prepare: muster backup key create, run: muster backup create b.mbak, check: muster backup verify b.mbak}
    - {cell: scancel, via: slurm, peer: true, run: scancel $(<ids), check: lines $N named trial -t CANCELLED}

- case: long-queue
  size: 10000
  setup: queue $N trial --hold
  cells:
    - {cell: squeue, via: slurm, run: squeue, prints: trial}
    - {cell: squeue-sorted, via: slurm, run: 'squeue -S l,-i -o %all', prints: '|trial|'}
    - {cell: squeue-json, via: slurm, run: squeue --json, prints: '"trial"'}
    - {cell: scontrol-show, via: slurm, run: scontrol show job, prints: JobName=trial}
    - {cell: muster-jobs, via: muster, run: muster jobs, prints: trial}
    - {cell: muster-jobs-json, via: muster, run: muster jobs --json, prints: '"trial"'}
    - {cell: states-rest, via: rest, run: rest /slurm/v0.0.42/jobs/state, prints: '"PENDING"', check: ((PRINTED >= N))}
    - {cell: overview, via: console, run: page /, prints: </main>, check: ((PRINTED == 1))}
    - {cell: page, via: console, run: 'page "/jobs?sort=-gpus&name=trial"', prints: '>trial<', check: ((PRINTED > 0))}
    - cell: partition-change
      via: slurm
      prepare: scontrol create partitionname=small nodes=n1
      run: scontrol update partitionname=small maxtime=11
      check: '[[ $(sinfo -h -p small -o %l) == 11:00 ]]'
    - {cell: cancel, via: muster, run: muster cancel --name trial, check: lines 0 named trial}
    - {cell: sacct, via: slurm, run: sacct -X, prints: trial}
    - {cell: sacct-json, via: slurm, run: sacct --json, prints: '"trial"'}

- case: blocked-jobs
  size: 1000
  setup: |
    sbatch -J full -N4 --exclusive -t 600 -o /dev/null --wrap 'sleep 3600'
    await lines 1 named full -t RUNNING
    queue $N trial --hold | shuffle >ids
  cells:
    - {cell: release, via: slurm, peer: true, run: 'scontrol release $(joined , <ids)', check: 'lines 0 grep Held <(named trial -o %r)'}
    - {cell: squeue-start, via: slurm, peer: true, run: squeue --start, prints: trial}
    - {cell: test-only, via: slurm, peer: true, run: 'sbatch --test-only -t 10 --wrap true 2>&1', prints: to start at, check: ((PRINTED == 1))}
    - {cell: why, via: muster, run: muster why $(head -1 ids), check: ((PRINTED > 1))}
    - {cell: plan-drain, via: muster, run: muster plan drain n1, prints: stops 1 running job, check: ((PRINTED == 1))}
    - {cell: hold, via: slurm, peer: true, run: 'scontrol hold $(joined , <ids)', check: 'lines $N grep Held <(named trial -o %r)'}

- case: submissions
  size: 20
  cells:
    - cell: sbatch
      via: slurm
      peer: true
      run: for ((i = 0; i < N; i++)); do sbatch --hold -t $((1 + RANDOM % 480)) --wrap true; done
    - {cell: submit-count, via: muster, run: copies $N --hold}
    - cell: submit-json
      via: json
      prepare: |
        jq -n '{jobs: [range(env.N | tonumber) | {idempotencyKey: "json-\(.)", scriptText: "#!/bin/sh\n# \(env.SEED) \(.)", spec: {hold: true}}]}' >request
      run: json JobService/SubmitJobs "$(<request)"
      prints: '"jobId"'
    - cell: submit-python
      via: python
      run: |
        python 'for i in range(N): print(c.submit(f"python-{i}", "#!/bin/sh\n#SBATCH --hold"))' | tee ids
    - cell: watch-python
      via: python
      run: |
        python 'for job in itertools.islice(c.watch([int(id) for id in open("ids")]), N): print(job.id)'

- case: nodes
  size: 2000
  setup: |
    add_nodes $N
    seq -f gpu-%g $N | shuffle | sed -n "1,$((N / 2))p" | joined , >half
  cells:
    - {cell: sinfo, via: slurm, run: sinfo -p gpu, prints: 'gpu-[1-', check: ((PRINTED == 1))}
    - {cell: sinfo-nodes, via: slurm, run: sinfo -h -N -p gpu}
    - {cell: scontrol-show, via: slurm, run: scontrol show node, prints: NodeName=gpu-}
    - {cell: scontrol-json, via: slurm, run: scontrol --json show node, prints: '"name": "gpu-'}
    - {cell: muster-nodes, via: muster, run: muster nodes, prints: gpu-}
    - {cell: muster-nodes-json, via: muster, run: muster nodes --json, prints: '"gpu-', check: ((PRINTED >= N))}
    - {cell: list-json, via: json, run: 'json ClusterService/ListNodes {}', prints: '"name":"gpu-'}
    - {cell: list-grpc, via: grpc, run: grpc ClusterService/ListNodes, prints: gpu-, check: ((PRINTED >= N))}
    - {cell: list-rest, via: rest, run: rest /slurm/v0.0.42/nodes, prints: '"gpu-', check: ((PRINTED >= N))}
    - {cell: page, via: console, run: page /nodes, prints: gpu-, check: ((PRINTED > 0))}
    - {cell: pools, via: muster, run: muster pools, prints: programs, check: ((PRINTED == 1))}
    - {cell: plan-drain, via: muster, run: muster plan drain $(<half), check: ((PRINTED > 0))}
    - cell: drain
      via: slurm
      run: scontrol update nodename=$(<half) state=drain reason=bench
      check: lines $((N / 2)) sinfo -h -N -p gpu -t drain
    - {cell: sinfo-reasons, via: slurm, run: 'sinfo -R -o "%E %N"', prints: bench, check: ((PRINTED > 0))}
    - {cell: failures, via: muster, run: muster failures --by node, check: ((PRINTED > 0))}
    - {cell: resume, via: muster, run: muster nodes resume $(<half), check: lines 0 sinfo -h -N -p gpu -t drain}
    - cell: partition-change
      via: slurm
      run: scontrol update partitionname=main maxtime=11
      check: '[[ $(sinfo -h -p main -o %l | sort -u) == 11:00 ]]'

- case: elements
  size: 1000
  setup: keep first $(sbatch --parsable -J first --hold -a 1-$N -o /dev/null --wrap true)
  cells:
    - cell: sbatch-aftercorr
      via: slurm
      peer: true
      run: sbatch -J second -a 1-$N -d aftercorr:$first -o /dev/null --wrap true
      check: lines $N named second
    - {cell: squeue, via: slurm, peer: true, run: squeue -r, prints: first}
    - cell: scancel-half
      via: slurm
      peer: true
      prepare: seq $N | shuffle | sed -n "1,$((N / 2))p" | sort -n | joined , >half
      run: scancel "${first}_[$(<half)]"
      check: lines $((N - N / 2)) named first
    - {cell: sacct, via: slurm, run: sacct -X --array -j $first, prints: first}
    - {cell: show, via: muster, run: muster show job $first, prints: first, check: ((PRINTED > 0))}
    - {cell: page, via: console, run: page /jobs/$first, prints: first, check: ((PRINTED > 0))}
    - {cell: requeue, via: slurm, run: scontrol requeuehold $first || true, check: lines $N named first}
    - {cell: cancel-python, via: python, run: python "c.cancel($first)", check: lines 0 named first}

- case: waiters
  size: 100
  setup: queue 1000 trial --hold | shuffle >ids
  cells:
    - cell: sbatch
      via: slurm
      run: |
        awaited=$(joined : <ids)
        for ((i = 0; i < N; i++)); do sbatch -J waiter -d afterok:$awaited -o /dev/null --wrap true; done
    - {cell: squeue, via: slurm, run: 'named waiter -o %E', prints: afterok, check: ((PRINTED == 1000 * N))}
    - {cell: scancel, via: slurm, run: scancel $(<ids), check: 'lines $N grep Never <(named waiter -o %r)'}

- case: dependencies
  size: 100
  setup: |
    queue $N trial --hold | shuffle >ids
    for i in {1..20}; do sbatch --parsable -J waiter --hold -d afterany:$(joined : <ids) -o /dev/null --wrap true; done >waiters
  cells:
    - {cell: why, via: muster, run: muster why $(head -1 waiters), check: ((PRINTED > 0))}
    - {cell: page, via: console, run: page /jobs/$(head -1 waiters), prints: 'href="/jobs/', check: ((PRINTED > 1))}
    - {cell: scancel, via: slurm, peer: true, run: scancel $(<ids), check: lines 0 named trial}
    - cell: chain
      via: slurm
      prepare: |
        keep head $(sbatch --parsable --hold --wrap true)
        for ((i = 0, last = head; i < N; i++)); do
            last=$(sbatch --parsable -J link -d afterok:$last --kill-on-invalid-dep=yes --wrap true)
        done
      run: scancel $head && await lines 0 named link
      check: lines $N named link -t CANCELLED

- case: singleton
  size: 1200
  setup: queue $N trial --hold | sort -n >ids
  cells:
    - cell: update
      via: slurm
      run: scontrol update jobid=$(joined , <ids) dependency=singleton
      check: (($(named trial -o %E | grep -c singleton) >= N - 1))
    - {cell: scancel, via: slurm, run: scancel $(shuffle <ids), check: lines 0 named trial}

- case: short-jobs
  size: 50
  cells:
    - cell: array
      via: slurm
      peer: true
      run: sbatch -J short -a 1-$N -o /dev/null --wrap true && await lines 0 named short
      check: lines $N named short -t COMPLETED
    - cell: publish
      via: muster
      run: |
        keep sweep $(muster submit --parsable -J sweep -a 1-$N -o /dev/null --wrap 'muster output set loss=$SEED.$SLURM_ARRAY_TASK_ID')
        await lines 0 named sweep
      check: lines $N named sweep -t COMPLETED
    - cell: collect
      via: muster
      run: muster submit --wait -d afterok:$sweep -o collected --wrap 'cat $MUSTER_OUTPUTS' && cat collected
      prints: '"loss"'
    - {cell: sacct, via: slurm, run: sacct -P -j $sweep, prints: .batch}
    - {cell: goodput, via: muster, run: muster goodput --cluster, check: ((PRINTED > 1))}
    - {cell: wait-python, via: python, run: python "print(c.wait($sweep).succeeded)", prints: 'True', check: ((PRINTED == 1))}

- case: history
  size: 2000
  setup: |
    muster apply -f - <<<'settings: {archive_after_s: 1}'
    queue $N trial --hold | shuffle >ids
  cells:
    - cell: archive
      via: muster
      run: |
        is_archived() { json ClusterService/GetCluster {} | jq -e '.jobsByState.CANCELLED == null'; }
        muster cancel --name trial && await is_archived
      check: lines 0 named trial
    - {cell: sacct, via: slurm, run: sacct -X, prints: trial}
    - {cell: sacct-ids, via: slurm, run: 'sacct -X -j $(sed -n "1,$((N / 2))p" ids | joined ,)', prints: trial, check: ((PRINTED == N / 2))}
    - {cell: muster-jobs, via: muster, run: muster jobs --all, prints: trial}
    - {cell: usage, via: muster, run: 'muster usage --by user,day', check: ((PRINTED > 0))}
    - {cell: audit, via: muster, run: muster audit --limit 0, prints: cancel_jobs, check: ((PRINTED > 0))}
    - {cell: page, via: console, run: 'page "/jobs?state=all&name=trial"', prints: '>trial<', check: ((PRINTED > 0))}
    - {cell: usage-page, via: console, run: page /usage, prints: </main>, check: ((PRINTED == 1))}

- case: outputs
  size: 2000
  setup: |
    seq $N | shuffle | jq -n '[inputs | {"metric\(.)": (. / 8)}] | add' >outputs.json
  cells:
    - cell: set
      via: muster
      run: keep job $(muster submit --parsable --wait -o /dev/null --wrap 'muster output set --json outputs.json')
      check: lines 1 squeue -h -t COMPLETED
    - {cell: get, via: muster, run: muster output get $job, prints: metric}
    - {cell: get-python, via: python, run: python "print(c.outputs($job))", prints: metric}
    - {cell: pass-on, via: slurm, run: sbatch --wait -d afterok:$job -o passed --wrap 'cat $MUSTER_OUTPUTS' && cat passed, prints: metric}

- case: logs
  size: 100000
  setup: |
    seq -f 'line %.0f of the log of a job' $N | shuffle >log
    keep job $(sbatch --parsable --wait -o out --wrap 'cat log')
  cells:
    - {cell: srun, via: slurm, peer: true, run: srun --label -N4 cat log, check: ((PRINTED == 4 * N))}
    - {cell: srun-input, via: slurm, peer: true, run: cat log | srun cat}
    - {cell: logs, via: muster, run: muster logs $job}
    - {cell: logs-python, via: python, run: 'python "for text in c.logs($job): print(text, end=str())"'}
    - {cell: page, via: console, run: 'page "/jobs/$job/log?attempt=1&rank=0"', prints: of the log, check: ((PRINTED > 0))}

- case: steps
  size: 20
  setup: |
    keep job $(sbatch --parsable -J host -N4 -o /dev/null --wrap 'sleep 3600')
    await lines 1 named host -t RUNNING
  cells:
    - cell: srun
      via: slurm
      peer: true
      run: for ((i = 0; i < N; i++)); do srun --jobid $job --overlap -J piece -N1 -n1 -w n$((1 + RANDOM % 4)) echo; done
    - {cell: sacct, via: slurm, run: sacct -j $job, prints: piece}
    - {cell: show, via: muster, run: muster show job $job --json, prints: '"piece"'}
    - {cell: page, via: console, run: page /jobs/$job, prints: '>piece<', check: ((PRINTED > 0))}
    - {cell: tasks, via: slurm, peer: true, run: srun --jobid $job --overlap --overcommit -N4 -n$((2 * N)) echo, check: ((PRINTED == 2 * N))}

- case: reservations
  size: 50
  setup: add_nodes 1000
  cells:
    - cell: create
      via: slurm
      run: |
        for ((i = 0; i < N; i++)); do
            scontrol create reservation=slot$i partition=gpu users=$(id -un) nodecnt=$((1 + RANDOM % 16)) \
                starttime=now+$((1 + RANDOM % 160))hours duration=$((30 + RANDOM % 240))
        done
    - {cell: scontrol-show, via: slurm, run: scontrol show reservation, prints: ReservationName=slot}
    - {cell: list-json, via: json, run: 'json ReservationService/ListReservations {}', prints: '"slot'}
    - {cell: list-rest, via: rest, run: rest /slurm/v0.0.42/reservations, prints: '"slot'}
    - {cell: page, via: console, run: page /reservations, prints: slot, check: ((PRINTED >= N))}
    - {cell: sinfo, via: slurm, run: sinfo -h -N -p gpu, check: ((PRINTED == 1000))}
    - {cell: test-only, via: slurm, run: 'sbatch --test-only -p gpu -N 900 -t 600 --wrap true 2>&1', prints: to start at, check: ((PRINTED == 1))}
    - {cell: delete, via: slurm, run: scontrol delete reservation=slot0, check: lines $((N - 1)) sinfo -h -T}

- case: accounts
  size: 200
  setup: |
    {
        echo accounts:
        for ((i = 0; i < N; i++)); do
            parent=$((i < 10 ? -1 : RANDOM % (i / 10)))
            ((parent < 0)) && above=root || above=team$parent
            echo "  - {name: team$i, parent: $above, shares: $((1 + RANDOM % 100)), users: [member$i, guest$((RANDOM % N))]}"
        done
    } >accounts.yaml
  cells:
    - {cell: apply, via: muster, run: muster apply -f accounts.yaml, prints: + account team}
    - {cell: export, via: muster, run: muster cluster export, prints: 'name: team'}
    - {cell: sacctmgr-show, via: slurm, run: sacctmgr -P show association, prints: '|member'}
    - {cell: sacctmgr-tree, via: slurm, run: sacctmgr -P show association tree, prints: '|member'}
    - {cell: sacctmgr-users, via: slurm, run: sacctmgr -P show user withassoc, prints: member}
    - {cell: sshare, via: slurm, run: sshare -P --all, prints: '|member'}
    - {cell: list-grpc, via: grpc, run: grpc AccountService/ListShares, prints: member}
    - {cell: associations-rest, via: rest, run: rest /slurmdb/v0.0.42/associations, prints: '"member'}
    - {cell: users-rest, via: rest, run: rest /slurmdb/v0.0.42/users, prints: '"member', check: ((PRINTED >= N))}
    - {cell: page, via: console, run: page /usage, prints: </main>, check: ((PRINTED == 1))}
    - cell: sacctmgr-modify
      via: slurm
      run: sacctmgr -i modify account $(seq -f team%g 0 $((N - 1)) | joined ,) set fairshare=777
      check: lines $N grep -x 777 <(sacctmgr -nP show association format=share)
    - {cell: sacctmgr-add, via: slurm, run: sacctmgr -i add user newcomer account=team0, check: lines 1 sacctmgr -n show user newcomer}

- case: partitions
  size: 90
  setup: |
    add_nodes 1000
    {
        echo partitions:
        for ((i = 0; i < N; i++)); do
            from=$((1 + RANDOM % 900))
            echo "  - {name: part$i, nodes: 'gpu-[$from-$((from + RANDOM % 100))]'}"
        done
    } >partitions.yaml
  cells:
    - {cell: apply, via: muster, run: muster apply -f partitions.yaml, prints: + partition part}
    - {cell: sinfo, via: slurm, run: sinfo -h -o %R, prints: part}
    - {cell: scontrol-show, via: slurm, run: scontrol show partition, prints: PartitionName=part}
    - {cell: list-rest, via: rest, run: rest /slurm/v0.0.42/partitions, prints: '"part', check: ((PRINTED >= N))}
    - {cell: overview, via: console, run: page /, prints: </main>, check: ((PRINTED == 1))}
    - {cell: update, via: slurm, run: scontrol update partitionname=part0 maxtime=11, check: '[[ $(sinfo -h -p part0 -o %l) == 11:00 ]]'}

- case: checkpoints
  size: 12
  setup: |
    cat >train <<'END'
    #!/bin/bash
    for ((step = 1; step <= N; step++)); do
        mkdir -p saves/$step
        head -c $((1000 + SEED)) /dev/zero >saves/$step/state
        muster checkpoint commit --step $step saves/$step
    done
    END
  cells:
    - cell: commit
      via: muster
      run: keep job $(muster submit --parsable --wait -o /dev/null --checkpoint-dir saves train)
      check: lines 1 squeue -h -t COMPLETED
    - {cell: list, via: muster, run: muster checkpoint list $job, prints: saves/, check: ((PRINTED >= N))}
    - {cell: list-python, via: python, run: 'python "for save in c.checkpoints($job): print(save.step)"'}
    - {cell: page, via: console, run: page /jobs/$job, prints: </main>, check: ((PRINTED == 1))}
    - {cell: prune, via: muster, run: muster checkpoint prune $job --keep 1, check: lines 1 ls saves}

- case: saves
  size: 300
  setup: |
    mkdir saves
    header='{"weights":{"dtype":"F32","shape":[1],"data_offsets":[0,4]}}'
    # A file has the length of its header, 60, the header and a weight of 0.
    for step in $(seq $N | shuffle); do
        printf '\74\0\0\0\0\0\0\0%s\0\0\0\0' "$header" >saves/step-$step.safetensors
    done
  cells:
    - {cell: verify, via: muster, run: muster checkpoint verify ./saves, prints: saves/step-}
