mkdir epilog.d
for name in 10-first 20-second .hidden; do
  printf '#!/bin/sh\necho %s >>%s/epilog.$SLURM_JOB_ID\n' $name "$SITE" >epilog.d/$name
  chmod +x epilog.d/$name
done
sacctmgr -i add account research GrpTRES=node=2
sacctmgr -i add account vision,speech parent=research
sacctmgr -i add qos single MaxTRESPerUser=node=1
sacctmgr -i add user root account=vision,speech QOS=normal,single
