sacctmgr -i add qos public MaxTRESPerUser=gres/gpu=2 MaxTRESPerJob=cpu=8 Flags=DenyOnLimit
sacctmgr -i add qos large MaxTRESPerJob=cpu=16 Flags=DenyOnLimit
sacctmgr -i add account biology
sacctmgr -i add account guests GrpTRES=gres/gpu:h100=1
sacctmgr -i add account small MaxTRESPerJob=cpu=4
sacctmgr -i add user root account=biology,guests,small QOS=normal,large
# slurmctld would not start with a partition whose QOS does not exist yet.
sed -i 's/^PartitionName=public /&QOS=public /' slurm.conf
until scontrol update PartitionName=public QOS=public; do sleep 0.5; done
