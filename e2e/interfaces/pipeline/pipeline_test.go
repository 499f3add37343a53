package pipeline

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

func TestPipelinesNeedOnlyAControllersPort(t *testing.T) {
	s := newSite(t, "--nodes", "3")
	s.run("a minimal submission has defaults", minimalSubmission)
	s.run("muster submit submits once for each key", keysOfCommands)
	s.run("concurrent submissions with one key make one job", concurrentKeys)
	s.run("a repeat gets its job although it would be refused now", keysOutrankValidation)
	s.run("directives are applied on request and never ignored silently", directives)
	s.run("unknown fields are named", unknownFields)
	s.run("one call waits for a job or an array", waiting)
	s.run("a log is read by offset, by lines and as it grows", logPieces)
	s.run("only owners and operators read logs", logReaders)
	s.run("muster logs needs no agent", logsFromOutside)
	s.run("following goes on across a restart", logsAcrossRestarts)
	s.run("a log that cannot be read is located", unreadableLogs)
	s.run("grpcurl needs no protos", reflection)
	s.run("output files outlive their node", logsWithoutTheirNode)
	s.run("following outlasts the loss of a node with its spool", logsAcrossNodeLoss)
	s.run("a controller that drains ends its waits", draining)
}

func waiting(t *testing.T, s site) {
	id := s.sbatch("--hold", "--wrap", "exit 7")
	if r := s.post(waitJob, `{"jobId":`+id+`,"timeoutS":1}`); !strings.Contains(strings.ReplaceAll(r.body, " ", ""), `"ended":false`) {
		t.Errorf("after the timeout: %+v", r)
	}
	pending := s.postInBackground(waitJob, `{"jobId":`+id+`}`)
	s.Must(s.Dir, "scontrol", "release", id)
	for _, got := range []*apiv1.WaitJobResponse{decode(t, <-pending, &apiv1.WaitJobResponse{}), s.wait(`{"jobId":%s}`, id)} {
		if !got.GetEnded() || got.State != apiv1.JobState_JOB_STATE_FAILED || got.GetExitCode() != 7 {
			t.Errorf("got %v", got)
		}
	}
	array := s.sbatch("--array=0-2%1", "--wrap", "echo $SLURM_ARRAY_TASK_ID; exit $((SLURM_ARRAY_TASK_ID % 2 * 5))")
	whole := s.wait(`{"jobId":%s}`, array)
	if whole.GetExitCode() != 5 || whole.Job.Status.ArrayIndexes != "1" || len(whole.Elements) != 2 || whole.Elements[0].Count != 2 {
		t.Errorf("the array: %v", whole)
	}
	if element := s.wait(`{"jobId":%s,"arrayIndex":2}`, array); element.State != apiv1.JobState_JOB_STATE_COMPLETED || element.ExitCode == nil {
		t.Errorf("an element: %v", element)
	}
	if text := s.log(`{"jobId":%s,"arrayIndex":1}`, array).Text; text != "1\n" {
		t.Errorf("the log of an element: %q", text)
	}
	wantRefusal(t, s.post(waitJob, `{"jobId":`+array+`,"arrayIndex":9}`), 404, "element 9")
	wantRefusal(t, s.post(waitJob, `{"jobId":999999}`), 404, "999999")
	wantRefusal(t, s.post("JobService/WatchJobs", `{}`), 415, "WaitJob")
}

func logPieces(t *testing.T, s site) {
	id := s.sbatch("--hold", "--error=%j.err", "--wrap", "printf 'one\\ntwo\\n'; echo oops >&2; until [ -e go-on ]; do sleep 0.1; done; echo three")
	pending := s.postInBackground(readLog, `{"jobId":`+id+`,"waitS":300}`)
	s.Must(s.Dir, "scontrol", "release", id)
	piece := decode(t, <-pending, &apiv1.ReadLogResponse{})
	if piece.Text != "one\ntwo\n" || piece.GetEnd() {
		t.Errorf("while it runs: %v", piece)
	}
	s.Script("go-on", "")
	rest := ""
	for !piece.GetEnd() {
		piece = s.log(`{"jobId":%s,"waitS":300,"offset":%d}`, id, piece.GetNextOffset())
		rest += piece.Text
	}
	if rest != "three\n" {
		t.Errorf("then %q", rest)
	}
	for fields, want := range map[string]string{`"tailLines":2`: "two\nthree\n", `"stderr":true`: "oops\n", `"offset":4,"maxBytes":5`: "two\nt"} {
		if got := s.log(`{"jobId":%s,%s}`, id, fields).Text; got != want {
			t.Errorf("%s: got %q, want %q", fields, got, want)
		}
	}
	wantRefusal(t, s.post(readLog, `{"jobId":`+id+`,"rank":5}`), 400, "no rank 5")
	wantRefusal(t, s.post(readLog, `{"jobId":`+id+`,"stepId":5}`), 404, "no step")
}

func logReaders(t *testing.T, s site) {
	if os.Geteuid() != 0 {
		t.Skip("a second user needs root")
	}
	id := s.sbatch("--wait", "--wrap", "echo private")
	wantRefusal(t, s.withServiceToken("stranger", "daemon").post(readLog, `{"jobId":`+id+`}`), 403, "only its owner and operators")
	s.Must(s.Dir, "sacctmgr", "-i", "add", "user", "bin", "account=root", "adminlevel=operator")
	operator := s.withServiceToken("operator", "bin", "--role", "operator")
	piece := operator.log(`{"jobId":%s}`, id)
	if piece.Text != "private\n" {
		t.Errorf("an operator reads %v", piece)
	}
	// Whoever can write to the directory must not get at the owner's other files.
	if err := os.Remove(piece.Path); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(s.Script("other-file", "other"), piece.Path); err != nil {
		t.Fatal(err)
	}
	wantRefusal(t, operator.post(readLog, `{"jobId":`+id+`}`), 400, "symbolic link")
}

// laptopEnv has the variables of a host without an agent.
func (s site) laptopEnv() []string {
	return []string{
		client.SocketVariable + "=" + filepath.Join(s.t.TempDir(), "no-agent"),
		"MUSTER_TOKEN=" + s.token, "MUSTER_CONTROLLERS=" + s.address, "MUSTER_CA_FILE=" + s.caFile,
	}
}

func logsFromOutside(t *testing.T, s site) {
	s = s.withServiceToken("laptop", nonRootUser(t))
	id := fmt.Sprint(s.submit(`"idempotencyKey":"ranks","spec":{"kind":"JOB_KIND_RUN","workDir":"/","resources":{"nodesMin":2},"args":["sh","-c",%q]}`,
		"echo out$SLURM_PROCID; echo err$SLURM_PROCID >&2").JobId)
	laptop := s.laptopEnv()
	out := s.RunWith(cluster.Command{Name: "muster", Args: []string{"logs", "--follow", "--label", "--rank", "1", id}, Env: laptop})
	if out.Code != 0 || out.Stdout != "1: out1\n" || !strings.HasSuffix(out.Stderr, "1: err1\n") {
		t.Errorf("following: %+v", out)
	}
	out = s.RunWith(cluster.Command{Name: "muster", Args: []string{"logs", id}, Env: laptop})
	if out.Code != 0 || out.Stdout != "out0\nout1\n" || out.Stderr != "err0\nerr1\n" {
		t.Errorf("afterwards: %+v", out)
	}
}

func logsAcrossRestarts(t *testing.T, s site) {
	const script = `echo run ${SLURM_RESTART_COUNT:-0}; [ -n "$SLURM_RESTART_COUNT" ] || { scontrol requeue $SLURM_JOB_ID; sleep 600; }`
	id := s.sbatch("--error=/dev/null", "--wrap", script)
	if got := s.Must(s.Dir, "muster", "logs", "--follow", id); got != "run 0\nrun 1" {
		t.Errorf("got %q", got)
	}
}

func unreadableLogs(t *testing.T, s site) {
	id := s.sbatch("--wait", "--nodelist=n2", "--wrap", "true")
	path := filepath.Join(s.Dir, "slurm-"+id+".out")
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	wantRefusal(t, s.post(readLog, `{"jobId":`+id+`}`), 400, path+" on node n2", "does not exist")
	if err := syscall.Mkfifo(path, 0o644); err != nil {
		t.Fatal(err)
	}
	wantRefusal(t, s.post(readLog, `{"jobId":`+id+`}`), 400, path, "not a regular file")
}

func logsWithoutTheirNode(t *testing.T, s site) {
	batch := s.sbatch("--wait", "--nodelist=n3", "--output=%x-%N-%j.out", "--wrap", "echo kept; srun -o %J-%t.out echo step; srun echo spooled")
	s.Dev("kill", "n3")
	for _, args := range [][]string{{"logs", batch}, {"logs", "--follow", batch}} {
		if got := s.Must(s.Dir, "muster", args...); got != "kept\nspooled" {
			t.Errorf("muster %v: %q", args, got)
		}
	}
	if piece := s.log(`{"jobId":%s,"stepId":0}`, batch); piece.Text != "step\n" || piece.Node == "n3" || !piece.GetEnd() {
		t.Errorf("a step's file: %v", piece)
	}
	wantRefusal(t, s.post(readLog, `{"jobId":`+batch+`,"stepId":1}`), 400, "spool of node n3")
}

func logsAcrossNodeLoss(t *testing.T, s site) {
	s = s.withServiceToken("follower", nonRootUser(t))
	const job = `"idempotencyKey":"lost","spec":{"kind":"JOB_KIND_RUN","workDir":"/","requeue":true,"automaticRecovery":true,` +
		`"resources":{"exclude":["n1"]},"args":["sh","-c",%q]}`
	id := fmt.Sprint(s.submit(job, `echo on $SLURMD_NODENAME; [ -n "$SLURM_RESTART_COUNT" ] || sleep 600`).JobId)
	follow := exec.CommandContext(s.deadline(time.Minute), filepath.Join(cluster.Bin(t), "muster"), "logs", "--follow", id)
	follow.Env = s.laptopEnv()
	stdout, err := follow.StdoutPipe()
	if err == nil {
		err = follow.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewReader(stdout)
	first, _ := lines.ReadString('\n') // an error shows as a wrong line
	s.Dev("start", "n3")
	s.AwaitWitnesses()
	s.Dev("kill", "n2")
	second, _ := lines.ReadString('\n')
	if err := follow.Wait(); err != nil || first != "on n2\n" || second != "on n3\n" {
		t.Errorf("got %q and %q, %v", first, second, err)
	}
}

func draining(t *testing.T, s site) {
	name := s.follower()
	s.address = s.Process(name).Address
	id := s.sbatch("--hold", "--wrap", "true")
	waits := []<-chan reply{s.postInBackground(waitJob, `{"jobId":`+id+`}`), s.postInBackground(readLog, `{"jobId":`+id+`,"waitS":300}`)}
	s.wait(`{"jobId":%s,"timeoutS":%d}`, id, int(cluster.Slack(time.Second).Seconds())) // meanwhile the others arrive
	s.Dev("stop", name)
	for _, pending := range waits {
		wantRefusal(t, <-pending, 503, fmt.Sprintf("controller %s is shutting down", name))
	}
}
