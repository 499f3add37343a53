package joboptions

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// patience bounds every wait; it is far above what a loaded machine needs.
const patience = 2 * time.Minute

func TestJobOptions(t *testing.T) {
	c := cluster.Up(t, "--nodes", "2")
	t.Run("a job runs with a warning if the site has no mail program", func(t *testing.T) { testNoMailProgram(t, c.For(t)) })
	t.Run("a job starts in a gap with a lowered time limit", func(t *testing.T) { testTimeMin(t, c.For(t)) })
	t.Run("minimums per node size the allocation and not the steps", func(t *testing.T) { testNodeMinimums(t, c.For(t)) })
	t.Run("an option of the whole job may follow any component", func(t *testing.T) { testOptionOfLaterComponent(t, c.For(t)) })
	t.Run("only a parallel program gets ranks on a terminal", func(t *testing.T) { testInteractiveShell(t, c.For(t)) })
	t.Run("mail announces the time limit and survives the leader", func(t *testing.T) { testMail(t, c.For(t)) })
}

func submit(c *cluster.Cluster, flags ...string) string {
	return c.Must(c.Dir, "sbatch", append([]string{"--parsable", "-o", "/dev/null"}, flags...)...)
}

func wantContains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is not in:\n%s", part, text)
		}
	}
}

func testNoMailProgram(t *testing.T, c *cluster.Cluster) {
	out := c.Run(c.Dir, "sbatch", "--parsable", "--wait", "-o", "/dev/null", "--mail-type=END,TIME_LIMIT_80", "--mail-user=ann", "--wrap=true")
	if out.Code != 0 || strings.Count(out.Stderr, "\n") != 1 || !strings.Contains(out.Stderr, "no mail_program") {
		t.Fatalf("%+v", out)
	}
	id := strings.TrimSpace(out.Stdout)
	wantContains(t, c.Must(c.Dir, "scontrol", "show", "job", id), "MailUser=ann MailType=END,TIME_LIMIT_80")
	wantContains(t, c.Must(c.Dir, "scontrol", "--json", "show", "job", id), `"TIME=80%"`)
}

func testOptionOfLaterComponent(t *testing.T, c *cluster.Cluster) {
	id := submit(c, "--hold", "-n1", ":", "-n1", "--time=10", "--wrap=true")
	defer c.Must(c.Dir, "scancel", id)
	wantContains(t, c.Must(c.Dir, "scontrol", "show", "job", id), "TimeLimit=00:10:00")
	wantContains(t, c.Must(c.Dir, "salloc", "-n1", ":", "-n1", "-t10", "sh", "-c", "scontrol show job $SLURM_JOB_ID"), "TimeLimit=00:10:00")
	if answer := c.Run(c.Dir, "squeue", "-h", "--only-job-state", "--jobs", "999999"); answer.Code != 0 || answer.Stdout+answer.Stderr != "" {
		t.Errorf("the state of an unknown job: %+v", answer)
	}
}

func testInteractiveShell(t *testing.T, c *cluster.Cluster) {
	const tell = `echo "[${WORLD_SIZE-no} ${PMIX_RANK-${PMI_RANK-no}}]"`
	shell := c.RunWith(cluster.Command{Name: "srun", Dir: c.Dir, Args: []string{"-n2", "--pty", "sh", "-i"}, Stdin: tell + "; exit\n"})
	wantContains(t, shell.Stdout, "[no no]")
	wantContains(t, c.Must(c.Dir, "srun", "-n2", "--pty", "sh", "-c", tell), "[2 0]")
}

func testTimeMin(t *testing.T, c *cluster.Cluster) {
	running := submit(c, "--exclusive", "--time=60", "--wrap=sleep 600")
	c.WaitState(patience, running, "RUNNING")
	blocked := submit(c, "--exclusive", "--nodes=2", "--time=60", "--wrap=true")
	tooLong := submit(c, "--time=120", "--time-min=90", "--wrap=true")
	flexible := submit(c, "--time=120", "--time-min=10", "--wrap=sleep 600")
	defer c.Must(c.Dir, "scancel", tooLong, blocked, flexible, running)
	c.WaitState(patience, flexible, "RUNNING")
	limits := c.Must(c.Dir, "squeue", "-h", "-j", flexible, "-O", "TimeLimit,MinTime")
	if !regexp.MustCompile(`^(5\d|1:00):00 +00:10:00`).MatchString(limits) {
		t.Errorf("the limit and its minimum are %q, want nearly an hour and 10 minutes", limits)
	}
	wantContains(t, c.Must(c.Dir, "scontrol", "show", "job", tooLong), "JobState=PENDING", "TimeLimit=02:00:00 TimeMin=01:30:00")
}

func testNodeMinimums(t *testing.T, c *cluster.Cluster) {
	output := filepath.Join(t.TempDir(), "out")
	id := submit(c, "--wait", "-o", output, "--mincpus=3", "--tmp=1", "--prefer=future",
		"--wrap", `echo "$SLURM_CPUS_ON_NODE [$SLURM_CPUS_PER_TASK]"; srun -n3 --mincpus=9 --tmp=1 --mail-type=END echo task`)
	if data, _ := os.ReadFile(output); string(data) != "3 []\ntask\ntask\ntask\n" {
		t.Errorf("the job printed %q", data)
	}
	wantContains(t, c.Must(c.Dir, "scontrol", "show", "job", id), "MinCPUsNode=3", "MinTmpDiskNode=1M", "Prefer=future")
	out := c.Run(c.Dir, "sbatch", "--tmp=900000T", "--wrap=true")
	wantContains(t, out.Stderr, "temporary disk space", "lower --tmp")
}

func setMailProgram(t *testing.T, c *cluster.Cluster, program string) {
	api := c.Client().Cluster()
	answer, err := api.GetCluster(t.Context(), &apiv1.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	configuration := answer.Configuration
	if configuration.Settings == nil {
		configuration.Settings = &apiv1.Settings{}
	}
	configuration.Settings.MailProgram, configuration.Settings.MailDomain = program, "lab.example"
	if _, err := api.Configure(t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: configuration}); err != nil {
		t.Fatal(err)
	}
}

func testMail(t *testing.T, c *cluster.Cluster) {
	dir := t.TempDir()
	// The call for the job "stall" waits until its controller is gone, and sends nothing.
	setMailProgram(t, c, c.Script("mail", `#!/bin/sh
cd `+dir+`
if [ "$SLURM_JOB_NAME" = stall ] && mkdir stalled; then
	while kill -0 $PPID && [ ! -e killed ] && [ -d `+dir+` ]; do sleep 0.2; done
	exit 1
fi
echo "$3: $2" >> mailbox
`))
	awaitMail := func(pattern string) {
		t.Helper()
		expression := regexp.MustCompile(pattern)
		c.Eventually(patience, "mail like "+pattern, func() bool {
			mailbox, _ := os.ReadFile(filepath.Join(dir, "mailbox"))
			return expression.Match(mailbox)
		})
	}
	c.Must(c.Dir, "muster", "submit", "--name=long", "--time=0:10", "--output=/dev/null", "--mail-user=ann",
		"--mail-type=BEGIN,FAIL,TIME_LIMIT,TIME_LIMIT_50", "--wrap=sleep 600")
	awaitMail(`(?s)^ann@lab.example: Slurm Job_id=\d+ Name=long Began, Queued time .*Reached 50% of time limit.*Reached time limit.*Failed, .*TIMEOUT`)

	submit(c, "-J", "stall", "--array=0-2", "--mail-type=BEGIN,END", "--wrap=true")
	c.Eventually(patience, "the mail program stalls", func() bool {
		_, err := os.Stat(filepath.Join(dir, "stalled"))
		return err == nil
	})
	submit(c, "--wait", "--wrap=true")
	c.Dev("kill", "leader")
	if err := os.WriteFile(filepath.Join(dir, "killed"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	awaitMail(`(?s)Array Summary [^\n]* Name=stall Began\n.*Name=stall Ended, COMPLETED, ExitCode \[0-0\]\n`)
}
