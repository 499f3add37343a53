sacctmgr -i add account students GrpTRES=cpu=3
sacctmgr -i add user root account=students
