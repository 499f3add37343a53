sacctmgr -i add qos debug MaxTRESPerJob=node=1 MaxJobsPerUser=1 MaxSubmitJobsPerUser=2
sacctmgr -i add account credits GrpTRESMins=billing=100
sacctmgr -i add account minutes GrpTRESMins=gres/gpu=100
sacctmgr -i add user root account=credits,minutes QOS=normal,debug
