package python

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/ops/host/subprocess"
)

// startAirflow installs the package with pip, and runs Airflow's API server and scheduler on loopback.
func startAirflow(t *testing.T, python, home string, environment []string) (airflow func(args ...string)) {
	source := filepath.Join(home, "source") // pip builds in the directory that it is given.
	fatal.On(t, os.CopyFS(source, os.DirFS("../../../rpc/python")))
	run(t, environment, python, "-m", "pip", "install", "--no-index", "--no-build-isolation", "--target", home+"/site", source)
	address := subprocess.MustFreeAddress(t)
	environment = append(environment, "AIRFLOW_HOME="+home, "PYTHONPATH="+home+"/site", "AIRFLOW__CORE__DAGS_FOLDER="+source+"/tests",
		"AIRFLOW__CORE__LOAD_EXAMPLES=False", "AIRFLOW__CORE__PARALLELISM=2", fmt.Sprintf("AIRFLOW__API__BASE_URL=http://%s", address),
		"AIRFLOW__SCHEDULER__TASK_INSTANCE_HEARTBEAT_TIMEOUT=30")
	program := filepath.Join(filepath.Dir(python), "airflow")
	airflow = func(args ...string) { run(t, environment, program, args...) }
	airflow("db", "migrate")
	airflow("dags", "reserialize")
	for _, args := range [][]string{{"api-server", "--host", "127.0.0.1", "--port", strconv.Itoa(int(address.Port()))}, {"scheduler", "--skip-serve-logs"}} {
		log, err := os.Create(filepath.Join(home, args[0]+".log"))
		fatal.On(t, err)
		daemon := exec.Command(program, args...)
		daemon.Env, daemon.Stdout, daemon.Stderr, daemon.SysProcAttr = environment, log, log, &syscall.SysProcAttr{Setpgid: true}
		fatal.On(t, daemon.Start())
		t.Cleanup(func() {
			_ = syscall.Kill(-daemon.Process.Pid, syscall.SIGKILL)
			_ = daemon.Wait()
			log.Close()
		})
	}
	return airflow
}

func TestAnAirflowPipelineRunsEachStageOnceWhileTheWorkerAndTheLeaderAreKilled(t *testing.T) {
	if os.Getenv("MUSTER_TEST_AIRFLOW") == "" {
		t.Skip("run by make test-airflow")
	}
	python := cluster.Python(t, "airflow", true)
	c, leader, environment := startCluster(t)
	airflow := startAirflow(t, python, filepath.Join(c.Dir, "airflow"), environment)
	airflow("dags", "trigger", "pipeline")
	read := func(name string) string {
		text, _ := os.ReadFile(filepath.Join(c.Dir, name))
		return strings.Join(strings.Fields(string(text)), " ")
	}
	patience := cluster.Slack(2 * time.Minute)

	c.Eventually(patience, "the second stage runs", func() bool { return read("runs") == "prepare train" })
	killed := read("train.pids")
	for word := range strings.FieldsSeq(killed) {
		pid, err := strconv.Atoi(word)
		fatal.On(t, err)
		fatal.On(t, syscall.Kill(pid, syscall.SIGKILL))
	}
	c.Dev("kill", leader)
	c.Eventually(patience, "Airflow has retried the stage", func() bool { return read("train.pids") != killed })
	c.Script("finish", "")

	c.Eventually(patience, "the last stage has a result", func() bool { return read("result") != "" })
	// The first job of the last stage fails on purpose, so its retry must submit another.
	if result, runs := read("result"), read("runs"); result != "data+model+score" || runs != "prepare train evaluate evaluate" {
		t.Errorf("the result is %q, after the runs %q", result, runs)
	}
}
