NodeName=n[1-3] Gres=gpu:h100:8,nic:2
NodeName=n[4-6] Feature=big Weight=5
Include nodes.conf
