package usage

import (
	"bufio"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/node/run"
)

func TestProcessesOfATaskAreFoundByCookieAndDescent(t *testing.T) {
	// A task that allocates, with a child that shed its environment.
	cmd := exec.Command("/bin/sh", "-c", `env -i sleep 60 & x=$(head -c 8000000 /dev/zero | tr '\0' x); echo "$!"; read line; kill $!`)
	cmd.Env = []string{"PATH=/usr/bin:/bin", run.CookieVariable + "=usage-test", "SLURM_PROCID=3"}
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil || line == "" {
		t.Fatal(err)
	}
	tasks, _ := Sample([]Step{{Cookie: "usage-test", Ranks: []uint32{3}}, {Cookie: "usage-tes", Ranks: []uint32{3}}})
	u := tasks[0]
	if int(u.GetPid()) != cmd.Process.Pid || len(u.GetPids()) != 2 || !slices.Contains(u.GetPids(), uint32(cmd.Process.Pid)) {
		t.Errorf("found %v, the task is process %d", u, cmd.Process.Pid)
	}
	if u.GetMaxRssKb() < 8000 || u.GetMaxRssKb() < u.GetRssKb() || u.GetVirtualKb() < u.GetRssKb() {
		t.Errorf("memory is %v", u)
	}
	if len(tasks[1].GetPids()) != 0 {
		t.Error("a prefix of the cookie matches")
	}
	child, err := strconv.Atoi(strings.TrimSpace(line))
	if err != nil {
		t.Fatal(err)
	}
	if !BelongsToStep(child, []string{"other", "usage-test"}) || BelongsToStep(child, []string{"other"}) {
		t.Error("a child without the cookie is not attributed to its parent's step alone")
	}
	if err := in.Close(); err != nil {
		t.Error(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Log(err) // killed or not, it is over
	}
}
