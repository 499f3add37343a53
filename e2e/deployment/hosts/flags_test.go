package hosts

import (
	"fmt"
	"strings"
	"testing"
)

func TestDaemonsThatRunWithFlagsAreLedToConfigurationFiles(t *testing.T) {
	t.Parallel()
	site := OnLoopback(t)
	c1 := site.Host("c1")
	c1.Init("")
	c1.Must("muster host stop && rm -r " + c1.Layout.ConfigDir() + " " + c1.Layout.ControllerDir() + "/init.json") // all that shows `muster init`
	controllerFlags := fmt.Sprintf("--dir %s --name c1 --listen %s:7800 --raft %[2]s:7801 --console-listen off", c1.Layout.ControllerDir(), c1.Address)
	agentFlags := fmt.Sprintf("--dir %s --name c1 --listen %s:7802 --controllers %[2]s:7800 --cgroups off", c1.Layout.AgentDir(), c1.Address)
	const inBackground = " > /dev/null 2>&1 & echo $!"
	controller := c1.Must("muster-controller " + controllerFlags + inBackground)
	agent := c1.Must("muster-agent " + agentFlags + inBackground)
	c1.Env = append(c1.Env, "MUSTER_AGENT_SOCKET="+c1.Layout.AgentDir()+"/agent.sock")
	site.Eventually("the node runs jobs", func() bool { return c1.Run("srun true").Code == 0 })
	job := c1.Must("sbatch --parsable --wrap 'echo > started; sleep 600'")
	site.Eventually("the job runs", func() bool { return c1.Run("test -e started").Code == 0 })

	const section = "From flags to configuration files"
	for _, command := range []string{"doctor host", "init", "host status", "host start"} {
		got := c1.Run("muster " + command)
		if said := got.Stdout + got.Stderr; !strings.Contains(said, section) || strings.Contains(said, "`muster init") {
			t.Errorf("muster %s does not lead to the page, or not only there:\n%s", command, said)
		}
	}
	c1.Env = c1.Env[:len(c1.Env)-1]
	site.Follow(Page{Path: "docs/operator/from-flags.md", Replace: []string{
		"CONTROLLER_FLAGS", controllerFlags, "AGENT_FLAGS", agentFlags, "AGENT_PID CONTROLLER_PID", agent + " " + controller,
	}})
	c1.Must("muster doctor host")
	if state := c1.Must("squeue -h -o %T -j " + job); state != "RUNNING" {
		t.Errorf("the job is %q", state)
	}
}
