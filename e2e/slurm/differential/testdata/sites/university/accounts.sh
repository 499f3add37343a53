sacctmgr -i add qos express UsageFactor=2 MaxWall=60 Flags=DenyOnLimit
sacctmgr -i add account Physics GrpTRES=gres/gpu=3 QOS=normal,express
sacctmgr -i add user root account=Physics
