package roles

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// timedServer notes when it starts, and when it listens. Its start-up is long enough for a waiter to be waiting.
const timedServer = `#!/bin/bash
touch started.$MUSTER_GROUP
sleep 1.$RANDOM
exec python3 -c '
import os, socket
listener = socket.create_server(("", int(os.environ["MUSTER_PORT"])))
open("listens." + os.environ["MUSTER_GROUP"], "w").write("now")
while True: listener.accept()[0].close()'
`

// BenchmarkACrashedReplica crashes each replica once, because a second crash would wait for the backoff.
func BenchmarkACrashedReplica(b *testing.B) {
	const replicas = 7
	c := cluster.Up(b, "--nodes="+strconv.Itoa(replicas), "--timing=production")
	j := submit(b, c, exportPath(b), "-J", "api", "-N", strconv.Itoa(replicas), "--service", "--ready=tcp", "--wrap", "srun "+c.Script("server", timedServer))
	timeOf := func(words ...string) time.Time {
		info, err := os.Stat(filepath.Join(c.Dir, strings.Join(words, ".")))
		fatal.On(b, err)
		return info.ModTime()
	}
	var restarts, wakes []time.Duration
	for _, replica := range j.await("it is ready", "api", isSettled).Replicas {
		id, crashed := strconv.Itoa(int(replica.Id)), time.Now()
		j.crash(replica)
		c.Eventually(time.Minute, "it has started again", func() bool { return timeOf("started", id).After(crashed) })
		j.mustRole("wait", "api")
		restarts, wakes = append(restarts, timeOf("started", id).Sub(crashed)), append(wakes, time.Since(timeOf("listens", id)))
	}
	b.ReportMetric(float64(slices.Max(restarts).Milliseconds()), "ms-to-restart")
	b.ReportMetric(float64(slices.Max(wakes).Milliseconds()), "ms-to-wake")
}
