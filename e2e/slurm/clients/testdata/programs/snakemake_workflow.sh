# Snakemake runs two dependent rules as jobs, under an account that it validates, and notices that a third rule fails.
cat >Snakefile <<'END'
rule second:
    input: "first.txt"
    output: "second.txt"
    resources: runtime=10, mem_mb=1000
    shell: "cat {input} > {output}; echo second $SLURM_JOB_PARTITION >> {output}"

rule first:
    output: "first.txt"
    threads: 2
    resources: runtime=10, mem_mb_per_cpu=500, slurm_account="root"
    shell: "echo first $SLURM_JOB_ACCOUNT $SLURM_CPUS_PER_TASK > {output}"

rule broken:
    output: "never.txt"
    resources: runtime=10, mem_mb=1000, mpi="srun", nodes=2, tasks=2
    shell: "{resources.mpi} false"
END
# Snakemake takes a rate above one check a second as one in 30 s.
if snakemake --slurm --jobs 2 --keep-going --scheduler greedy --max-status-checks-per-second 1 second broken >log 2>&1; then
  fail "the broken rule went unnoticed"
fi
expect "SLURM status is: 'FAILED'" cat log
expect '2 of 3 steps' cat log
expect $'^first root 2\nsecond main$' cat second.txt
