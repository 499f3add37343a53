package autoresume

import (
	"os/exec"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/ops/host/subprocess"
)

// laggingRank answers as NCCL's RAS port does in a rank that its peer waits for.
const laggingRank = `#!/usr/bin/env python3
import json, os, socket
host, port = os.environ["NCCL_RAS_ADDR"].split(":")
server = socket.create_server((host, int(port)))
ranks = [{"rank": rank, "host": host, "pid": pid, "collective_counts": {"AllReduce": count}}
         for rank, pid, count in [(0, 0, 9), (1, os.getpid(), 7)]]
while True:
    with server.accept()[0] as client:
        for answer in ["SERVER PROTOCOL 2", "OK", "OK", json.dumps({"communicators": [{"ranks": ranks}]})]:
            client.recv(100)
            client.sendall(answer.encode() + b"\n")
`

func TestThePostmortemNamesTheRankThatNCCLWaitsFor(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	s := startSite(t, 4)
	addresses, err := subprocess.FreeAddresses(1)
	fatal.On(t, err)
	id := s.submit("NCCL_RAS_ADDR="+addresses[0]+" srun "+s.Script("lagging", laggingRank),
		"-w", "n2", "--hang-timeout=0:15", "--on-failure=hang:hold")
	s.await(id, s.output("muster", "postmortem", id), "rank 1 on n2 was behind in its collectives, by 2")
}
