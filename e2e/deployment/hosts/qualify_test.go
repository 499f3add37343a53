package hosts

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// expectDeep runs a line with `muster doctor --deep` as an ordinary user. It must print the patterns, and leave no job or file.
func expectDeep(t *testing.T, h *Host, line string, code int, patterns ...string) {
	t.Helper()
	got := h.RunAs(OrdinaryUser, line)
	t.Logf("%s (%v)\n%s%s", line, got.Took, got.Stderr, got.Stdout)
	if got.Code != code {
		t.Errorf("exit %d, want %d", got.Code, code)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile(strings.ReplaceAll(pattern, " ", `\s+`)).MatchString(got.Stdout + got.Stderr) {
			t.Errorf("the output lacks %q", pattern)
		}
	}
	if left := h.Must("squeue -h -o %j; find ."); strings.Contains(left, "muster-doctor") {
		t.Errorf("left behind:\n%s", left)
	}
}

func TestTheDeepDoctorPassesANodeWithCgroups(t *testing.T) {
	t.Parallel()
	site := OnLoopback(t)
	controller, node := site.Host("c1"), site.Host(fmt.Sprint("deep", os.Getpid())) // The name is that of a cgroup of this machine.
	controller.Init("--no-jobs")
	node.Must("muster join --agent-option cgroups=on " + site.Token("node"))
	defer node.Run("muster host stop; find /sys/fs/cgroup -depth -type d -regex '.*/muster/" + node.Name + `\(/.*\)?' -delete`)
	shown := controller.Must("muster nodes show " + node.Name)
	if strings.Contains(shown, "cgroup") {
		t.Skipf("needs cgroups:\n%s", shown)
	}
	want := []string{"ok launch", "ok cpus", "ok memory", "ok storage", "ok restart"}
	if strings.Contains(shown, "container-runtime") {
		want = append(want, "ok container")
	}
	expectDeep(t, controller, "muster doctor --deep", 0, want...)
}

func TestTheDeepDoctorFindsFaultsAndLeavesNothing(t *testing.T) {
	t.Parallel()
	site := InNamespaces(t) // whose hosts have no cgroups
	c1, n1, n2 := site.Host("c1"), site.Host("n1"), site.Host("n2")
	c1.Init("--no-jobs")
	n1.Must("muster join --agent-option gpus=2 " + site.Token("node"))
	n2.Must("muster join --agent-option 'gpu-probe=" + site.Bin + "/muster-gpu --mock dgxh100' " + site.Token("node"))
	c1.Must("mkdir -m 777 data")
	n2.Must("mount -t tmpfs none data")
	const deep = "muster doctor --deep "
	expectDeep(t, c1, deep+"--dir data", 1, `ok launch n\[1-2]`, `failure cpus n\[1-2]: a task can use`, `failure memory n\[1-2]: a task filled`,
		"skipped gpu n1: .*declared", "failure gpu n2: NVML", "ok storage n1:", "failure storage n2:", "ok restart n1:", "skipped restart n2:",
		"skipped: [1-9]")
	expectDeep(t, c1, "cd /; "+deep+"--nodes n1 --image /absent", 1, "skipped storage", "failure container|no working container runtime")
	expectDeep(t, c1, deep+"--nodes n3", 1, "no node")
	expectDeep(t, c1, deep+"--partition nope", 1, "no partition")
	expectDeep(t, c1, deep+"--nodes ''", 2)
	expectDeep(t, c1, "muster doctor --nodes n1", 2, "needs --deep")

	other := c1.MustAs(OrdinaryUser, "sbatch --parsable -w n2 --wrap 'sleep 999'")
	isRunning := func() bool { return c1.Must("squeue -h -o %T -j "+other) == "RUNNING" }
	site.Eventually("another job runs", isRunning)
	c1.Must("muster nodes drain n1 --reason test")
	expectDeep(t, c1, deep+"--json", 1, `"nodes":`, "is busy", "is drained", "no node was tested")
	c1.Must("muster nodes resume n1")

	install := func(setting, script string) {
		c1.Must(fmt.Sprintf(`printf '#!/bin/sh\n%s\n' >%s; chmod 755 %[2]s; echo "settings: {%[2]s: $PWD/%[2]s}" | muster apply -f -`, script, setting))
	}
	install("task_prolog", "sleep 999")
	expectDeep(t, c1, deep+"--timeout 6s", 1, "failure launch n1: no result within 6s")
	expectDeep(t, c1, deep+"& until squeue -t R -o %j | grep -q doctor; do sleep 0.2; done; kill -INT $!; wait $!", 1, "failure run interrupted")
	install("prolog", "exit 1")
	expectDeep(t, c1, deep, 1, "failure launch n1: .*prolog")
	expectDeep(t, c1, deep, 1, "failure launch n1: .*would drain it")
	if drained := c1.Must("sinfo -R -h"); drained != "" || !isRunning() {
		t.Errorf("the other job has ended, or a node is drained: %s", drained)
	}
}
