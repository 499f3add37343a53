//go:build integration

package siteprograms

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	password = "s3cret=$x"
	lanConf  = `name "bmc"
set_working_mc 0x20
startlan 1
  addr 127.0.0.1 %s
  priv_limit admin
  allowed_auths_admin md5
  guid a123456789abcdefa123456789abcdef
endlan
chassis_control "%s"
user 2 true "admin" "` + password + `" admin 10 md5
`
	bmcCommands = "mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\nmc_enable 0x20\n"
	// chassis stands for the machine. It ignores a power state N while the file ignore-N exists.
	chassis = `#!/bin/sh
cd "${0%/*}"
case "$1 $2" in
"get power") echo "power:$(tail -1 power)" ;;
"set power") if [ ! -e ignore-$3 ]; then [ $3 = 1 ] || sh on-off >/dev/null; echo $3 >>power; fi ;;
esac
`
)

// bmc is ipmi_sim, with the fence's options for node n2 in the same directory.
type bmc struct {
	t   *testing.T
	dir string
}

// startBMC starts with the power on. onOff is a shell command that switches the machine off.
func startBMC(t *testing.T, onOff string) bmc {
	needPrograms(t, "ipmi_sim", "ipmitool", "/usr/sbin/fence_ipmilan")
	addresses, err := subprocess.FreeAddresses(1)
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(addresses[0])
	b := bmc{t, t.TempDir()}
	write(t, b.dir, "power", "1\n")
	write(t, b.dir, "on-off", onOff)
	write(t, b.dir, "power-fence.conf", "# all nodes\nip=127.0.0.1\nlanplus=1\ncipher=3\nusername=admin\npassword="+password+"\npower_wait=0\n")
	write(t, b.dir, "power-fence.d/n2.conf", "ipport="+port+"\n")
	conf := write(t, b.dir, "lan.conf", fmt.Sprintf(lanConf, port, write(t, b.dir, "chassis", chassis)))
	simulator := exec.CommandContext(t.Context(), "ipmi_sim", "-n", "-c", conf, "-f", write(t, b.dir, "commands", bmcCommands), "-s", b.dir)
	simulator.Stdout, simulator.Stderr = t.Output(), t.Output()
	if err := simulator.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { simulator.Wait() })
	b.want(true, "n2 is on", "1", "--status", "n2") // ipmitool retries until the port is open
	return b
}

// want runs the fence as the leader does, and compares its outcome and all power states so far.
func (b bmc) want(succeeds bool, message, states string, args ...string) {
	b.t.Helper()
	out, err := subprocess.Command(b.t.Context(), shipped(b.t, "power-fence"), append([]string{"--config", b.dir}, args...)...).CombinedOutput()
	if (err == nil) != succeeds || !strings.Contains(string(out), message) || strings.Contains(string(out), "s3cret") {
		b.t.Fatalf("%v: %v, %q; want %q", args, err, out, message)
	}
	if got := b.states(); got != states {
		b.t.Fatalf("%v: the power was %s, want %s", args, got, states)
	}
}

func (b bmc) states() string {
	text, _ := os.ReadFile(filepath.Join(b.dir, "power"))
	return strings.Join(strings.Fields(string(text)), " ")
}

func (b bmc) addOptions(lines string) {
	old, _ := os.ReadFile(filepath.Join(b.dir, "power-fence.d/n2.conf"))
	write(b.t, b.dir, "power-fence.d/n2.conf", string(old)+lines+"\n")
}

func TestTheFenceSwitchesOffAndCycles(t *testing.T) {
	b := startBMC(t, "")
	b.want(true, "n2 is off\nn2 is on", "1 0 1", "--cycle", "n2")
	b.addOptions("action=reboot")
	b.want(true, "n2 is off", "1 0 1 0", "n2")
	b.want(true, "n2 is off", "1 0 1 0", "n2")
	b.want(true, "n2 is on", "1 0 1 0 1", "--cycle", "n2")
}

func TestTheFenceFailsUnlessTheStateIsConfirmed(t *testing.T) {
	b := startBMC(t, "")
	b.want(false, "no option selects this node", "1", "n3")
	b.want(false, "not the name of a node", "1", "../n2")
	b.addOptions("power_timeout=1")
	write(t, b.dir, "ignore-1", "")
	b.want(false, "cannot power on", "1 0", "--cycle", "n2")
	write(t, b.dir, "power", "1\n")
	write(t, b.dir, "ignore-0", "")
	b.want(false, "cannot power off", "1", "n2")
	b.addOptions("password=wrong\npasword=" + password)
	b.want(false, "unknown option 'pasword'", "1", "n2")
}

func TestAnotherAgentIsNotTakenAtItsWord(t *testing.T) {
	for script, message := range map[string]string{
		`echo Status: ON`: "the power is not off",
		`grep -q action=off || { echo crashed; exit 2; }`: "cannot read the power state: crashed",
		`cat; exit 1`: "plug=vm-n2 password=*** action=off",
		`sleep 600`:   "did not finish within 3 s",
	} {
		b := bmc{t, t.TempDir()}
		agent := write(t, b.dir, "agent", "#!/bin/sh\n"+script)
		write(t, b.dir, "power-fence.conf", "agent="+agent+"\ntime_limit=3\nplug=vm-{node}\npassword="+password)
		b.want(false, message, "", "n2")
	}
}

func TestTheLeaderPowersOffASilentNodeThroughItsBMC(t *testing.T) {
	b := startBMC(t, "")
	c := cluster.Up(t, "--nodes", "3", "--lease", "2s", "--fence-window", "1s", "--lost-after", "4s")
	write(t, b.dir, "on-off", filepath.Join(cluster.Bin(t), "muster")+" dev kill --dir "+c.Dir+" n2")
	api := c.Client().Cluster()
	answer, err := api.GetCluster(t.Context(), &apiv1.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	answer.Configuration.Settings.PowerFence = c.Script("fence", "#!/bin/sh\nexec "+shipped(t, "power-fence")+" --config "+b.dir+` "$@"`)
	if _, err := api.Configure(t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: answer.Configuration}); err != nil {
		t.Fatal(err)
	}
	id := c.Must(c.Dir, "sbatch", "--parsable", "--no-requeue", "--nodelist=n2", "--wrap", "touch started; sleep 600")
	c.Eventually(cluster.Slack(20*time.Second), "the job starts", func() bool {
		_, err := os.Stat(filepath.Join(c.Dir, "started"))
		return err == nil
	})
	c.Dev("pause", "--tree", "n2")
	c.Must(c.Dir, "scancel", id) // The job is COMPLETING until the node is proven dead.
	c.Eventually(cluster.Slack(30*time.Second), "the job leaves the queue", func() bool { return c.Must(c.Dir, "squeue", "-h") == "" })
	if got := b.states(); got != "1 0" {
		t.Errorf("the job ended, and the power was %s", got)
	}
}
